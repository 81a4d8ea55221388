/** Checks that a container can be reached by name soon after it starts. */

import assert from 'node:assert/strict'
import type { IsolatedMachine } from './machine.ts'

/** Returns a shell command that prints the host name of the web server at `name`. */
export const commandToIdentifyWebServer = (name: string): string =>
  `busybox wget -qO- http://${name}/cgi-bin/who | cut -d " " -f 1`

/**
 * Asserts that a client container on `machine` can reach the container `db` by name within 2 s of `db` starting.
 * Returns the delay in ms.
 * - `execPrefix` is the command prefix that runs a program in the client.
 * - `start` starts `db`, and resolves with its host name.
 */
export async function assertNameResolvesQuickly(
  machine: IsolatedMachine,
  execPrefix: string,
  start: () => Promise<string>,
): Promise<number> {
  const calls = `touch /tmp/calling; for i in $(seq 600); do timeout 1 ${commandToIdentifyWebServer('db')} | grep . && exit; sleep .1; done; false`
  const answer = machine
    .sh(`${execPrefix} sh -c '${calls}'`)
    .then((who) => ({ who, at: performance.now() }))
  await machine.sh(`until ${execPrefix} rm /tmp/calling; do sleep .1; done`)
  const started = start().then((who) => ({ who, at: performance.now() }))
  const [found, db] = await Promise.all([answer, started])
  assert.equal(found.who, db.who)
  const tookMs = Math.max(0, Math.round(found.at - db.at))
  assert.ok(tookMs < 2_000, `db answered ${tookMs} ms after its start`)
  return tookMs
}
