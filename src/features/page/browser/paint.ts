/**
 * Draws the cells of the pool map. Each cell state has its own colour and shape, and either is enough to recognize it.
 */

import type { MapCellState } from './cells.ts'

const colours = ['surface', 'ink', 'free', 'line', 'accent', 'warn', 'bad'] as const

export type Palette = Readonly<Record<(typeof colours)[number], string>> & {
  readonly tints: readonly string[]
}

export function readColourPalette(element: Element): Palette {
  const style = getComputedStyle(element)
  const value = (name: string): string => style.getPropertyValue(`--${name}`).trim()
  return {
    ...(Object.fromEntries(colours.map((name) => [name, value(name)])) as Omit<Palette, 'tints'>),
    tints: Array.from({ length: nodeColourCount }, (_, index) => value(`tint-${index}`)),
  }
}

export const nodeColourCount = 6

export function colourIndexForNode(node: string): number {
  let sum = 0
  for (let at = 0; at < node.length; at += 1) sum = (sum * 31 + node.charCodeAt(at)) >>> 0
  return sum % nodeColourCount
}

export interface Square {
  readonly x: number
  readonly y: number
  readonly size: number
}

export function paintCell(
  context: CanvasRenderingContext2D,
  { x, y, size }: Square,
  { state, tint, palette }: { state: MapCellState; tint: number; palette: Palette },
): void {
  const { background, symbol } = styles[state]
  const colourOf = (name: Colour): string =>
    name === 'node' ? (palette.tints[tint] ?? palette.accent) : palette[name]
  context.fillStyle = colourOf(background)
  context.fillRect(x, y, size, size)
  if (!symbol) return
  const path = new Path2D()
  path.addPath(new Path2D(symbol.path), { a: size, d: size, e: x, f: y })
  context.fillStyle = colourOf(symbol.colour)
  context.strokeStyle = colourOf(symbol.colour)
  context.lineWidth = Math.max(1, size / 9)
  // Fill closed paths, and stroke open ones.
  if (symbol.path.endsWith('Z')) context.fill(path)
  else context.stroke(path)
}

/** A palette colour, or `node` for the colour assigned to the node that claims the cell. */
type Colour = (typeof colours)[number] | 'node'

interface Style {
  readonly background: Colour
  /** A symbol drawn on the cell, as an SVG path in a unit square. */
  readonly symbol?: { readonly colour: Colour; readonly path: string }
}

const dot = 'M.35,.35 H.65 V.65 H.35 Z'
const bar = 'M.15,.4 H.85 V.6 H.15 Z'
const triangle = 'M0,0 V1 H1 Z'
const diamond = 'M.5,.12 L.88,.5 L.5,.88 L.12,.5 Z'
const cross = 'M.22,.22 L.78,.78 M.22,.78 L.78,.22'
const hatching = 'M0,.5 L.5,0 M0,1 L1,0 M.5,1 L1,.5'

const styles: Readonly<Record<MapCellState, Style>> = {
  free: { background: 'free' },
  confirmed: { background: 'node' },
  own: { background: 'accent', symbol: { colour: 'surface', path: dot } },
  tentative: { background: 'free', symbol: { colour: 'node', path: triangle } },
  suspect: { background: 'warn', symbol: { colour: 'surface', path: dot } },
  'agent-down': { background: 'warn', symbol: { colour: 'surface', path: bar } },
  'host-down': { background: 'bad', symbol: { colour: 'surface', path: cross } },
  contested: { background: 'bad', symbol: { colour: 'surface', path: diamond } },
  left: { background: 'free', symbol: { colour: 'ink', path: dot } },
  excluded: { background: 'free', symbol: { colour: 'line', path: hatching } },
}
