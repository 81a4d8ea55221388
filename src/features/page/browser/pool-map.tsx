/**
 * Shows an address pool as a map of its subnets. The map can be used with a pointer, a keyboard or a screen reader.
 */

import { useComputed, useSignal } from '@preact/signals'
import { useEffect, useRef } from 'preact/hooks'
import type { PoolMapLayout } from '../pool-map.ts'
import {
  buildPoolMapCells,
  cellStateLabels,
  describePoolMapCell,
  type MapCellState,
  type PoolCell,
  prefixOfPoolMapCell,
  subnetDisplayStates,
} from './cells.ts'
import { showExplanation } from './explanation-state.ts'
import { formatWithThousandsSeparators } from './format.ts'
import { gridSizeFor, hilbertIndexAt, hilbertPointAt, type Point } from './hilbert.ts'
import { colourIndexForNode, paintCell, readColourPalette } from './paint.ts'
import { claims, excludedPrefixes, formerSubnetHolders, nodes, pools } from './subscription.ts'

export function PoolMap({ index, pool }: { readonly index: number; readonly pool: PoolMapLayout }) {
  const cells = useComputed(() =>
    buildPoolMapCells(index, {
      pools: pools.value,
      lists: { nodes: nodes.value, claims: claims.value, excluded: excludedPrefixes.value },
      formerHolders: formerSubnetHolders.value,
    }),
  ).value
  const cursor = useSignal<number | undefined>(undefined)
  /**
   * The description of the current cell for screen readers. It is updated by keyboard navigation, but not by pointer
   * movement.
   */
  const caption = useSignal('')
  const { columns, rows } = gridSizeFor(pool.cellBits)
  const canvas = useCanvas(cells, pool.cellBits)
  useEffect(() => {
    // Reset the cursor when the map shows a different part of the pool, because its position would mean another subnet.
    cursor.value = undefined
  }, [pool.first, pool.cellBits, pool.cellLength])
  const describe = (at: number): string => {
    const cell = cells[at]
    return cell ? describePoolMapCell(pool, at, cell) : ''
  }

  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.ctrlKey || event.altKey || event.metaKey) return
    const at = cursor.value ?? ownCellIndex(cells)
    if (event.key === 'Enter' || event.key === ' ') showExplanation(prefixOfPoolMapCell(pool, at))
    else {
      const next = cellAfterKeyPress(event.key, { at, cells, bits: pool.cellBits })
      if (next === undefined) return
      cursor.value = next
      caption.value = describe(next)
    }
    event.preventDefault()
  }
  const onFocus = (): void => {
    cursor.value ??= ownCellIndex(cells)
    caption.value = describe(cursor.value)
  }
  const cellUnderPointer = (event: MouseEvent): number | undefined => {
    const box = canvas.current?.getBoundingClientRect()
    if (!box) return undefined
    const x = Math.floor(((event.clientX - box.left) / box.width) * columns)
    const y = Math.floor(((event.clientY - box.top) / box.height) * rows)
    const isInside = x >= 0 && x < columns && y >= 0 && y < rows
    return isInside ? hilbertIndexAt({ x, y }, pool.cellBits) : undefined
  }

  const label = `Map of ${pool.prefix}, ${formatWithThousandsSeparators(2 ** pool.cellBits)} cells`
  return (
    <div class="pool">
      <div
        class="map"
        role="application"
        tabIndex={0}
        aria-label={label}
        aria-roledescription="map"
        aria-describedby={`keys-${index}`}
        onKeyDown={onKeyDown}
        onFocus={onFocus}
        onPointerMove={(event) => {
          cursor.value = cellUnderPointer(event) ?? cursor.value
        }}
        onClick={(event) => {
          const at = cellUnderPointer(event)
          if (at !== undefined) showExplanation(prefixOfPoolMapCell(pool, at))
        }}
      >
        <canvas ref={canvas} />
        <Cursor at={cursor.value} bits={pool.cellBits} />
      </div>
      <p class="readout mono">
        {cursor.value === undefined ? describeMapScale(pool) : describe(cursor.value)}
      </p>
      <p id={`keys-${index}`} class="hint">
        Arrow keys move, Page Up and Page Down jump between taken subnets, Enter explains.
      </p>
      <p class="unseen" role="status">
        {caption.value}
      </p>
      <Legend cells={cells} />
    </div>
  )
}

function Cursor({ at, bits }: { readonly at: number | undefined; readonly bits: number }) {
  if (at === undefined) return null
  const { columns, rows } = gridSizeFor(bits)
  const { x, y } = hilbertPointAt(at, bits)
  const percent = (part: number, of: number): string => `${(part / of) * 100}%`
  const place = {
    left: percent(x, columns),
    top: percent(y, rows),
    width: percent(1, columns),
    height: percent(1, rows),
  }
  return <div class="cursor" style={place} />
}

const isClaimed = (state: MapCellState): boolean => state !== 'free' && state !== 'excluded'

/**
 * The map's legend. It shows no counts for free and excluded cells: the map may cover only part of the pool, so those
 * counts could be too low.
 */
function Legend({ cells }: { readonly cells: readonly PoolCell[] }) {
  const counts = new Map<MapCellState, number>()
  for (const { state } of cells) counts.set(state, (counts.get(state) ?? 0) + 1)
  return (
    <ul class="legend" aria-label="Cells by state">
      {subnetDisplayStates
        .filter((state) => counts.has(state))
        .map((state) => (
          <li key={state}>
            <LegendSwatch state={state} />
            {cellStateLabels[state]}{' '}
            {isClaimed(state) && <b>{formatWithThousandsSeparators(counts.get(state) ?? 0)}</b>}
          </li>
        ))}
    </ul>
  )
}

function LegendSwatch({ state }: { readonly state: MapCellState }) {
  const canvas = useRef<HTMLCanvasElement>(null)
  useEffect(
    () =>
      watchColourScheme(() => {
        const side = Math.round(14 * devicePixelRatio)
        const context = resizeCanvas(canvas.current, { columns: 1, rows: 1, side })
        if (!context) return
        const palette = readColourPalette(context.canvas)
        paintCell(context, { x: 0, y: 0, size: side }, { state, tint: 0, palette })
      }),
    [state],
  )
  return <canvas ref={canvas} class="sample" />
}

function useCanvas(cells: readonly PoolCell[], bits: number) {
  const canvas = useRef<HTMLCanvasElement>(null)
  const paint = useRef(() => {})
  paint.current = () => {
    const element = canvas.current
    // Measure the width of the enclosing `.pool` element, so that the canvas can be sized to fit it.
    const availableWidth = element?.closest('.pool')?.clientWidth ?? 0
    if (!element || availableWidth === 0) return
    const { columns, rows } = gridSizeFor(bits)
    const side = Math.max(
      1,
      Math.floor(Math.min(availableWidth / columns, maxCellWidthPx) * devicePixelRatio),
    )
    const context = resizeCanvas(element, { columns, rows, side })
    if (context) paintAll(context, cells, { bits, side })
  }
  useEffect(() => paint.current(), [cells, bits])
  useEffect(() => {
    const observer = new ResizeObserver(() => paint.current())
    const pool = canvas.current?.closest('.pool')
    if (pool) observer.observe(pool)
    const stop = watchColourScheme(() => paint.current())
    return () => {
      observer.disconnect()
      stop()
    }
  }, [])
  return canvas
}

function paintAll(
  context: CanvasRenderingContext2D,
  cells: readonly PoolCell[],
  { bits, side }: { bits: number; side: number },
): void {
  const palette = readColourPalette(context.canvas)
  const gap = side >= 8 ? Math.max(1, Math.round(side / 14)) : side >= 4 ? 1 : 0
  context.clearRect(0, 0, context.canvas.width, context.canvas.height)
  for (const [at, { state, claims }] of cells.entries()) {
    const { x, y } = hilbertPointAt(at, bits)
    const square = { x: x * side, y: y * side, size: side - gap }
    paintCell(context, square, { state, tint: colourIndexForNode(claims[0]?.node ?? ''), palette })
  }
}

/** The largest width of a cell in px. */
const maxCellWidthPx = 24

/** Resizes the canvas to `side` device pixels per cell, and returns its context. */
function resizeCanvas(
  element: HTMLCanvasElement | null,
  { columns, rows, side }: { columns: number; rows: number; side: number },
): CanvasRenderingContext2D | null {
  if (!element) return null
  element.width = columns * side
  element.height = rows * side
  element.style.width = `${element.width / devicePixelRatio}px`
  element.style.height = `${element.height / devicePixelRatio}px`
  return element.getContext('2d')
}

/** Calls back at once, and whenever the colour scheme changes. */
function watchColourScheme(callback: () => void): () => void {
  const query = matchMedia('(prefers-color-scheme: dark)')
  callback()
  query.addEventListener('change', callback)
  return () => query.removeEventListener('change', callback)
}

function describeMapScale(pool: PoolMapLayout): string {
  const { cellLength, cellBits } = pool
  const shown = prefixOfPoolMapCell({ ...pool, cellLength: cellLength - cellBits }, 0)
  return `${shown === pool.prefix ? '' : `used part ${shown}, `}one cell per /${cellLength}`
}

const ownCellIndex = (cells: readonly PoolCell[]): number =>
  Math.max(
    0,
    cells.findIndex(({ state }) => state === 'own'),
  )

/** Returns the index of the cell to which a key press moves the cursor, or undefined if the key does not move it. */
function cellAfterKeyPress(
  key: string,
  { at, cells, bits }: { at: number; cells: readonly PoolCell[]; bits: number },
): number | undefined {
  const { columns, rows } = gridSizeFor(bits)
  const { x, y } = hilbertPointAt(at, bits)
  const clampedIndexAt = (point: Point): number =>
    hilbertIndexAt(
      {
        x: Math.min(columns - 1, Math.max(0, point.x)),
        y: Math.min(rows - 1, Math.max(0, point.y)),
      },
      bits,
    )
  const isTaken = ({ state }: PoolCell): boolean => isClaimed(state)
  switch (key) {
    case 'ArrowLeft':
      return clampedIndexAt({ x: x - 1, y })
    case 'ArrowRight':
      return clampedIndexAt({ x: x + 1, y })
    case 'ArrowUp':
      return clampedIndexAt({ x, y: y - 1 })
    case 'ArrowDown':
      return clampedIndexAt({ x, y: y + 1 })
    case 'Home':
      return 0
    case 'End':
      return cells.length - 1
    case 'PageDown': {
      const next = cells.findIndex((cell, index) => index > at && isTaken(cell))
      return next < 0 ? at : next
    }
    case 'PageUp': {
      const before = cells.findLastIndex((cell, index) => index < at && isTaken(cell))
      return before < 0 ? at : before
    }
    default:
      return undefined
  }
}
