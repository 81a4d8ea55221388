/** Hides what network policy needs from a real agent, and fills its record. */

import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { executable } from '../../../../simulations/lab/host.ts'
import { fetchLeases, fetchProblems, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { CniRuntimeForPolicyTests } from './containers.ts'

const hidden = {
  'nft is not installed': 'mount -t tmpfs none /usr/sbin',
}

test('obstacles', (t) =>
  withLab('obstacles', async (lab) => {
    const host = await lab.addHost()
    const options = ['--isolate', 'projects']
    const problem = (code: string) => until(code, async () => (await fetchProblems(host)).get(code))
    const wrapper = join(host.directory, 'hiding')
    await mkdir(host.directory, { recursive: true })

    for (const [cause, hide] of Object.entries(hidden)) {
      await t.test(`only open containers start if ${cause}`, async () => {
        await writeFile(wrapper, `#!/bin/sh\n${hide} && exec '${executable}' "$@"\n`, {
          mode: 0o755,
        })
        await host.startAgent([...options, '--allow-from', 'any'], wrapper)
        await waitUntilReady([host])
        assert.match(await problem('policy-unenforced'), new RegExp(cause))
        const runtime = await CniRuntimeForPolicyTests.installOn(host)
        await assert.rejects(
          runtime.run('db.shop'),
          new RegExp(`cannot isolate the container, because ${cause}`),
        )
        assert.deepEqual(await fetchLeases(host), [])
        await (await runtime.run('free')).stop()
        await host.stopAgent()
      })
    }
  }))
