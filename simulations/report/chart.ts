/** Draws line charts as SVG for self-contained pages. */

export type Point = readonly [x: number, y: number]

export interface Chart {
  readonly title: string
  /** The points of each line, by its name. */
  readonly lines?: Readonly<Record<string, readonly Point[]>>
  readonly x: Axis
  /** The y axis. By default it runs from 0 to the highest point. */
  readonly y?: Axis
  /** Labels for horizontal rows (lanes), from top to bottom. If given, they replace the y axis. */
  readonly lanes?: readonly string[]
  /** Event markers, drawn as ticks above the x axis. `what` is the tooltip. */
  readonly marks?: readonly { readonly at: number; readonly what: string }[]
  /** Shaded ranges of the x axis, drawn behind the lines. Each has a tooltip. */
  readonly bands?: readonly ChartBand[]
}

export interface ChartBand {
  readonly from: number
  readonly to: number
  /** Index of one of the page's colours. */
  readonly colour: number
  /**
   * The index of the lane (a row of the chart) in which the band is drawn. If the chart has no lanes, the band fills
   * its whole height.
   */
  readonly lane?: number
  readonly what: string
}

export interface Axis {
  readonly label?: string
  /** The start of the axis, 0 by default. */
  readonly from?: number
  readonly to: number
  readonly scale?: 'linear' | 'log'
}

const width = 860
const plotHeight = 160
const laneHeight = 16
const margin = { left: 64, right: 16, top: 10, bottom: 40 } as const
const ticksWanted = 6

export function chartSvg(chart: Chart): string {
  const { title, lines = {}, x, lanes, marks = [], bands = [] } = chart
  const y = chart.y ?? { to: maxY(Object.values(lines).flat()) }
  const toX = (value: number) =>
    margin.left + positionOnAxis(x, value) * (width - margin.left - margin.right)
  const bottom = margin.top + (lanes ? lanes.length * laneHeight : plotHeight)
  const height = bottom + margin.bottom
  const toY = (value: number) => bottom - positionOnAxis(y, value) * (bottom - margin.top)
  const vertical = ticksOf(x).map((value) => {
    const at = round(toX(value))
    return `<line class="grid" x1="${at}" x2="${at}" y1="${margin.top}" y2="${bottom}"/><text class="tick" x="${at}" y="${bottom + 16}" text-anchor="middle">${round(value)}</text>`
  })
  const rows =
    lanes?.map((text, lane) => ({ text, at: margin.top + (lane + 0.5) * laneHeight })) ??
    ticksOf(y).map((value) => ({ text: round(value), at: round(toY(value)) }))
  const horizontal = rows.map(({ text, at }) => {
    return `<line class="grid" x1="${margin.left}" x2="${width - margin.right}" y1="${at}" y2="${at}"/><text class="tick" x="${margin.left - 8}" y="${at + 4}" text-anchor="end">${text}</text>`
  })
  const banded = bands.map(({ from, to, colour, lane = 0, what }) => {
    const left = round(toX(from))
    const across = Math.max(1.5, round(toX(to)) - left)
    const top = margin.top + lane * laneHeight + 2
    const tall = (lanes ? laneHeight : plotHeight) - 4
    return `<rect class="${lanes ? 'lane' : 'band'} c${colour}" x="${left}" y="${top}" width="${round(across)}" height="${tall}"><title>${escapeHtml(what)}</title></rect>`
  })
  const drawn = Object.values(lines).map((points, colour) => {
    const path = points.map(([px, py]) => `${round(toX(px))},${round(toY(py))}`).join(' ')
    return `<polyline class="c${colour}" points="${path}"/>`
  })
  const ticked = marks.map(({ at, what }) => {
    const left = round(toX(at))
    return `<g class="mark"><line x1="${left}" x2="${left}" y1="${margin.top}" y2="${bottom}"/><path d="M${left - 4} ${bottom} h8 l-4 -7 z"/><title>${escapeHtml(`${round(at)}: ${what}`)}</title></g>`
  })
  return `<figure><figcaption><b>${escapeHtml(title)}</b> ${renderLegend(Object.keys(lines))}</figcaption>
<svg viewBox="0 0 ${width} ${height}" role="img" aria-label="${escapeHtml(title)}">${[...vertical, ...horizontal, ...banded, ...ticked, ...drawn].join('')}<text class="tick" x="${width - margin.right}" y="${height - 6}" text-anchor="end">${escapeHtml(x.label ?? '')}</text></svg></figure>`
}

/** Renders a chart legend, in which the n-th name gets the n-th colour of the palette. */
export const renderLegend = (names: readonly string[]): string =>
  names.map((name, colour) => `<span class="key c${colour}">${escapeHtml(name)}</span>`).join(' ')

/** Returns the largest y value, but at least 1. */
export const maxY = (points: readonly Point[]): number =>
  points.reduce((most, [, y]) => Math.max(most, y), 1)

/** Turns a counter into its growth per unit of x. */
export const counterToRates = (points: readonly Point[]): Point[] =>
  points.map(([x, y], at) => {
    const [xBefore, yBefore] = points[at - 1] ?? [x, y]
    return [x, x > xBefore ? (y - yBefore) / (x - xBefore) : 0]
  })

/** Returns the position of a value on its axis, from 0 to 1. */
function positionOnAxis({ from = 0, to, scale = 'linear' }: Axis, value: number): number {
  if (to <= from) return 0
  const at =
    scale === 'linear' ? (value - from) / (to - from) : Math.log(value / from) / Math.log(to / from)
  return Math.min(1, Math.max(0, at))
}

function ticksOf({ from = 0, to, scale = 'linear' }: Axis): number[] {
  if (to <= from) return [from]
  if (scale === 'log') {
    const ticks: number[] = []
    const factor = to / from > 64 ? 4 : 2
    for (let value = from; value <= to * 1.001; value *= factor) ticks.push(value)
    return ticks
  }
  const rough = (to - from) / ticksWanted
  const power = 10 ** Math.floor(Math.log10(rough))
  const step = power * ([1, 2, 5, 10].find((factor) => factor * power >= rough) ?? 10)
  const ticks: number[] = []
  for (let value = Math.ceil(from / step) * step; value <= to + step / 1e6; value += step) {
    ticks.push(value)
  }
  return ticks
}

const round = (value: number): number => Math.round(value * 100) / 100

export const escapeHtml = (text: string): string =>
  text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('"', '&quot;')
