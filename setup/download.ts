/** Repeats a download that fails. A mirror's hiccup says nothing about starling, unlike a test that fails. */

import { setTimeout as sleep } from 'node:timers/promises'

const attemptsMax = 3
const pauseMs = 2_000

/** `attempt` must clear what an earlier attempt has left. Rejects with the error of the last attempt. */
export async function retryDownload<T>(what: string, attempt: () => Promise<T>): Promise<T> {
  for (let failures = 1; failures < attemptsMax; failures += 1) {
    try {
      return await attempt()
    } catch (error) {
      const cause = error instanceof Error ? error.message : error
      console.error(`setup: could not download ${what}, trying again: ${cause}`)
    }
    await sleep(failures * pauseMs)
  }
  return attempt()
}
