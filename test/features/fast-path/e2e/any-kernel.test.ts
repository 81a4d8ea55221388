/** Runs agents with the fast path on this machine's kernel, whether or not it has flowtables. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runAllowingFailure } from '../../../../simulations/lab/programs.ts'
import { until, withLab } from '../../../e2e/lab.ts'
import { startHostPair, transferBulkData, waitUntilAllHealthy } from '../../../e2e/pair.ts'
import { eventually, IsolatedMachine } from '../../../runtimes/machine.ts'

test('containers talk and status is OK, which names the modules if the kernel lacks them', () =>
  withLab('fast-any-kernel', async (lab) => {
    const [near, far] = await startHostPair(lab, { options: ['--fast-path'] })
    await waitUntilAllHealthy(lab)
    for (const family of [4, 6] as const)
      await transferBulkData(near.container, far.container, far.at(family, 9))
    const probe = 'table inet probe { flowtable probe { hook ingress priority 0; }; }'
    const { exitCode } = await runAllowingFailure([
      'ip',
      'netns',
      'exec',
      near.host.namespace,
      'nft',
      '--check',
      probe,
    ])
    const expected =
      exitCode === 0
        ? /^fast path +\d+ connections?$/m
        : /^fast path +not in use: Linux \S+ lacks the modules nf_flow_table_inet and\s+nft_flow_offload$/m
    await until(`status shows ${expected}`, async () => {
      const status = await near.host.cli('status')
      return status.exitCode === 0 && expected.test(status.stdout)
    })
    const { stdout } = await near.host.cli('explain', near.at(4, 9), far.at(4, 9))
    assert.match(stdout, /ok +the fast path /)
    assert.equal(await near.host.stopAgent(), 'SIGTERM')
  }))

test("status warns while the host's own rules contain the table", () =>
  withLab('fast-saved', async (lab) => {
    const machine = await IsolatedMachine.bootOn(await lab.addHost())
    try {
      await machine.installStarling()
      await machine.write('/etc/nftables.conf', 'table inet starling-fast { # progname nft\n}\n')
      await machine.startDaemon('starling', 'starling agent --fast-path --admit-anyone')
      await eventually(machine, 'starling status || true', /nftables.conf will not load/)
      await machine.write('/etc/nftables.conf', 'flush ruleset\n')
      await eventually(machine, 'starling status', /^OK /)
    } finally {
      await machine.powerOff()
    }
  }))

test('up and set warn about saved rules when they switch the fast path on', () =>
  withLab('fast-warning', async (lab) => {
    const machine = await IsolatedMachine.bootOn(await lab.addHost())
    try {
      await machine.installStarling()
      const warning = /^warning +with the fast path/m
      assert.match(await machine.sh('starling up --fast-path --dry-run'), warning)
      assert.doesNotMatch(await machine.sh('starling up'), warning)
      assert.match(await machine.sh('starling set fastPath=true'), warning)
      for (const other of ['masquerade=false', 'fastPath=false'])
        assert.doesNotMatch(await machine.sh(`starling set ${other}`), warning)
    } finally {
      await machine.powerOff()
    }
  }))
