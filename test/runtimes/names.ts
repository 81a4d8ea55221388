/** Checks that a container can be reached by name soon after it starts. */

import assert from 'node:assert/strict'
import type { IsolatedMachine } from './machine.ts'

/** Returns a shell command that prints the host name of the web server at `name`. */
export const commandToIdentifyWebServer = (name: string): string =>
  `busybox wget -qO- http://${name}/cgi-bin/who | cut -d " " -f 1`

/**
 * Asserts that the container `db` is reachable by name within 2 s of starting, and returns the delay in ms. `start`
 * starts `db` and resolves with its host name. Meanwhile, a client container on `machine` keeps trying to reach `db`.
 * `execPrefix` is the command prefix that runs a program in that client.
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
