/** Finds a node's neighbours on a ring: a list of nodes in the order of their ids. */

import type { NodeId } from './record.ts'
import { sortedIndexOf } from './sorted-node-ids.ts'

/** How many live ring neighbours a node monitors, and stays connected to, on each side. */
const neighboursPerSide = 2
/**
 * The maximum number of nodes to visit in each direction around the ring. It bounds the search for live neighbours
 * when most of the cluster is down.
 */
const visitedPerSideMax = 256

/**
 * Walks the ring from `self` in both directions, until it has passed `liveNodesPerSide` live nodes in each. Returns
 * all nodes visited, including failed ones.
 */
export function ringNeighbours(
  self: NodeId,
  members: readonly NodeId[],
  isAlive: (node: NodeId) => boolean,
  liveNodesPerSide = neighboursPerSide,
): Set<NodeId> {
  const visited = new Set<NodeId>()
  const place = sortedIndexOf(self, members)
  const isMember = members[place] === self
  const count = members.length
  for (const step of [1, -1]) {
    // Start at the nearest neighbour in this direction. If `self` is not in `members`, `place` is already the index of
    // the next node, so the forward walk starts there.
    const start = isMember || step < 0 ? place + step : place
    let liveCount = 0
    for (
      let walked = 0;
      walked < Math.min(count, visitedPerSideMax) && liveCount < liveNodesPerSide;
      walked += 1
    ) {
      const node = members[(((start + walked * step) % count) + count) % count]
      if (node === undefined || node === self) break
      visited.add(node)
      if (isAlive(node)) liveCount += 1
    }
  }
  return visited
}
