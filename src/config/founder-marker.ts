/** The file by which `starling up` tells the agent that it has just made the cluster's key. A boot removes it. */

import { rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'

const pathOf = (socket: string): string => join(dirname(socket), 'founder')

/** Also removes the marker of an earlier `up` whose agent never started. */
export async function setFounderMarker(socket: string, isFounder = false): Promise<void> {
  if (!isFounder) return rm(pathOf(socket), { force: true })
  // Without the marker, the agent only looks for peers a little longer.
  await writeFile(pathOf(socket), '').catch(() => undefined)
}

/** Removes the marker, and says whether it was there. */
export const takeFounderMarker = (socket: string): Promise<boolean> =>
  rm(pathOf(socket)).then(
    () => true,
    () => false,
  )
