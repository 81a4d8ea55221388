/**
 * The Hilbert curve, which lays out subnets on a two-dimensional grid. Consecutive subnets stay adjacent, and every IP
 * prefix forms a compact block.
 */

/** Returns the size of a drawing with 2^bits cells: a square, or two squares side by side. */
export function gridSizeFor(bits: number): { readonly columns: number; readonly rows: number } {
  const rows = 2 ** Math.floor(bits / 2)
  return { columns: 2 ** Math.ceil(bits / 2), rows }
}

export interface Point {
  readonly x: number
  readonly y: number
}

export function hilbertPointAt(index: number, bits: number): Point {
  const { rows: side } = gridSizeFor(bits)
  const square = Math.floor(index / (side * side))
  let rest = index % (side * side)
  let x = 0
  let y = 0
  for (let size = 1; size < side; size *= 2) {
    const right = (rest >> 1) & 1
    const lower = (rest ^ right) & 1
    ;({ x, y } = mirrorInQuadrant({ x, y }, { size, right, lower }))
    x += size * right
    y += size * lower
    rest >>= 2
  }
  return { x: x + square * side, y }
}

export function hilbertIndexAt(point: Point, bits: number): number {
  const { rows: side } = gridSizeFor(bits)
  const square = Math.floor(point.x / side)
  let { x, y } = { x: point.x % side, y: point.y }
  let index = 0
  for (let size = side / 2; size >= 1; size /= 2) {
    const right = (x & size) > 0 ? 1 : 0
    const lower = (y & size) > 0 ? 1 : 0
    index += size * size * ((3 * right) ^ lower)
    ;({ x, y } = mirrorInQuadrant({ x: x & (size - 1), y: y & (size - 1) }, { size, right, lower }))
  }
  return square * side * side + index
}

/** Mirrors a point within its quadrant, to match the orientation of the Hilbert curve in that quadrant. */
function mirrorInQuadrant(
  { x, y }: Point,
  { size, right, lower }: { size: number; right: number; lower: number },
): Point {
  if (lower === 1) return { x, y }
  return right === 1 ? { x: size - 1 - y, y: size - 1 - x } : { x: y, y: x }
}
