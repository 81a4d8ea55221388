/**
 * Tests the firewall of a network namespace with real nft and iptables: starling's rules stay in place, and those of
 * others stay untouched.
 */

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { until } from '../../../simulations/lab/poll.ts'
import { createFirewall } from '../../../src/adapters/firewall/firewall.ts'
import { shortcutRule } from '../../../src/adapters/firewall/forward-rules/own-chains.ts'
import { chainOfPolicy } from '../../../src/adapters/firewall/frontends/firewalld.ts'
import { findFirewallLeftovers } from '../../../src/adapters/firewall/leftovers.ts'
import { ManagedNftTable } from '../../../src/adapters/firewall/managed-nft-table.ts'
import {
  environmentForChildPrograms,
  type FirewallCommandRunner,
  ProgramError,
  runProgram,
  runProgramAllowingNonzeroExit,
} from '../../../src/adapters/firewall/program.ts'
import { NftablesListener } from '../../../src/adapters/netlink/nftables-listener.ts'
import type { DesiredResources } from '../../../src/core/kernel/resources.ts'
import type { DesiredMasqueradeState } from '../../../src/core/kernel/tables/masquerade.ts'
import { masqueradeTable } from '../../../src/core/kernel/tables/masquerade.ts'
import { hostChains, type NftTableDefinition } from '../../../src/core/kernel/tables/table.ts'
import type { LastWrittenNftTables } from '../../../src/core/kernel/tables/tables.ts'
import { tunnelGuardTable } from '../../../src/core/kernel/tables/tunnel-guard.ts'
import type { Firewall } from '../../../src/ports/firewall.ts'
import type { NftListenerFactory } from '../../../src/ports/nftables.ts'
import { starlingNftTables } from '../../all-features.ts'
import { parseAddressOrThrow, parsePrefixOrThrow, realClock } from '../../cli/fake-agent.ts'
import { usualRules } from '../../e2e/drawn-firewalls/agent.ts'
import { rerunInNamespace } from '../netlink/in-namespace.ts'

type HostFirewall = LastWrittenNftTables & Partial<Pick<DesiredResources, 'opening'>>

/** Reconciles all resources together, as the agent does. */
async function configure(wanted: HostFirewall, port: Firewall = firewall) {
  const outcomes = await Promise.all([
    port.reconcile({ resource: 'masquerade', table: masqueradeTable, desired: wanted.masquerade }),
    port.reconcile({ resource: 'opening', desired: wanted.opening }),
    port.reconcile({ resource: 'guard', table: tunnelGuardTable, desired: wanted.guard }),
  ])
  return {
    restored: outcomes.flatMap(({ restored = [] }) => restored),
    failed: outcomes.filter(({ error }) => error !== undefined),
  }
}

async function restartWith(wanted: HostFirewall): Promise<void> {
  await firewall.stop()
  firewall = started()
  assert.deepEqual(await configure(wanted), fine)
}

const fine = { restored: [], failed: [] }
const nothing: HostFirewall = { masquerade: undefined, opening: undefined }

const masquerade = (
  inside: readonly string[],
  more: Partial<DesiredMasqueradeState> = {},
): HostFirewall => ({
  ...nothing,
  masquerade: {
    sources: ['172.16.8.0/22', 'fd00:10:0:1::/64'].map(parsePrefixOrThrow),
    inside: inside.map(parsePrefixOrThrow),
    bridge: 'starling0',
    probePort: 7871,
    ...more,
  },
})

const opening = (...families: readonly (4 | 6)[]): HostFirewall => ({
  ...nothing,
  opening: {
    ...usualRules,
    pools: usualRules.pools.filter(({ prefix }) => families.includes(prefix.family)),
  },
})

/** Runs `act` while `program` fails for these arguments. */
async function whileFailing(
  program: string,
  words: string,
  act: () => Promise<unknown>,
): Promise<void> {
  const folder = mkdtempSync(join(directory, 'failing-'))
  const script = `#!/bin/sh\n[ "$*" != "${words}" ] && exec ${sh(`command -v ${program}`).trim()} "$@"\n`
  writeFileSync(join(folder, program), script, { mode: 0o755 })
  const { PATH } = environmentForChildPrograms
  environmentForChildPrograms.PATH = `${folder}:${PATH}`
  await act().finally(() => Object.assign(environmentForChildPrograms, { PATH }))
}

function sh(command: string): string {
  return execFileSync('sh', ['-c', command], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'pipe'],
  })
}

/** The listing includes handles, which change when a rule is written again. */
const ours = () => sh('nft -a list table inet starling')

const pools = ['172.16.0.0/12', 'fd00:10::/40']

let directory = ''
let firewall: Firewall

const firewalls: Firewall[] = []

function started(
  write: FirewallCommandRunner = runProgram,
  ownTables = starlingNftTables,
): Firewall {
  const listen: NftListenerFactory = (handlers) => new NftablesListener(handlers)
  const port = createFirewall({
    ownTables,
    name: 'starling',
    clock: realClock,
    listen,
    write,
  })
  firewalls.push(port)
  return port
}

function setUp(): void {
  directory = mkdtempSync(join(tmpdir(), 'starling-firewall-'))
  firewall = started()
}

async function tearDown(): Promise<void> {
  await Promise.all(firewalls.splice(0).map((each) => each.stop()))
  rmSync(directory, { recursive: true })
  sh('nft flush ruleset')
}

if (await rerunInNamespace(import.meta.url)) {
  describe('the table', table)
  describe('the guard of the tunnel', guard)
  describe('the rule', rule)
  describe('a change by others', changes)
  test('a missing program differs from one that fails', async () => {
    const isAbsent = (thrown: unknown) =>
      thrown instanceof ProgramError &&
      thrown.isProgramMissing &&
      /no-such is not/.test(thrown.message)
    await assert.rejects(runProgramAllowingNonzeroExit(['no-such']), isAbsent)
    assert.equal((await runProgramAllowingNonzeroExit(['false'])).exitCode, 1)
  })
}

function guard(): void {
  beforeEach(setUp)
  afterEach(tearDown)
  const listed = () => sh('nft -a list table inet starling-tunnel')
  const letting = (...senders: readonly (readonly [string, string])[]): HostFirewall => ({
    ...nothing,
    guard: {
      port: 4790,
      probePort: 7871,
      device: 'starling-x',
      bridge: 'starling0',
      hosts: [],
      sources: [],
      inside: [],
      gateways: [],
      isTracked: false,
      senders: senders.map(([address, prefix]) => ({
        address: parseAddressOrThrow(address),
        prefix: parsePrefixOrThrow(prefix),
      })),
    },
  })

  test('lets each host send from its own prefixes, and refuses everybody else', async () => {
    const some = [
      ['10.9.0.1', '172.16.4.0/22'],
      ['10.9.0.1', 'fd00:10:0:4::/64'],
      ['fd00:9::2', '172.16.8.7/32'],
    ] as const
    assert.deepEqual(await configure(letting(...some)), fine)
    const rules = () => listed().match(/udp dport 4790.*/g)
    const before = rules()
    const chainOf = (sender: string) =>
      sh(
        `nft list chain inet starling-tunnel ${listed().split(`${sender} : jump `)[1]?.match(/\w+/)}`,
      )
    assert.match(chainOf('10.9.0.1'), /0xac100400-0xac1007ff accept/)
    assert.match(
      chainOf('10.9.0.1'),
      /0xfd000010000000040000000000000000-0xfd00001000000004ffffffffffffffff accept/,
    )
    assert.match(chainOf('fd00:9::2'), /0xac100807 accept/)
    assert.match(before?.at(-1) ?? '', /dport 4790 drop/)
    await configure(letting(...some, ['10.9.0.3', '172.16.12.0/22']))
    assert.match(listed(), /10\.9\.0\.3/)
    assert.deepEqual(rules(), before, 'it is never open meanwhile')
    const shared = letting(['10.9.0.1', '172.16.12.0/22'], ['10.9.0.3', '172.16.12.0/22'])
    assert.deepEqual(await configure(shared), fine)
    for (const sender of ['10.9.0.1', '10.9.0.3']) assert.match(chainOf(sender), /0xac100c00-/)
    assert.doesNotMatch(listed(), /fd00|0xac100400/)
    assert.deepEqual(rules(), before)
  })

  test('that cannot be written counts as absent only if nft shows that', async () => {
    const wanted = letting(['10.9.0.1', '172.16.4.0/22'])
    const broken = started(() => runProgram(['false']))
    const absences = async () =>
      (await configure(wanted, broken)).failed.map(({ isAbsent }) => isAbsent)
    assert.deepEqual(await absences(), [true])
    await configure(wanted)
    assert.deepEqual(await absences(), [false])
    sh('nft flush chain inet starling-tunnel local-in')
    assert.deepEqual(await absences(), [true])
  })

  test('keeps its sets through a restart, because a packet amid the rules finds deleted ones empty', async () => {
    const wanted = letting(['10.9.0.1', '172.16.4.0/22'])
    const plain = () => sh('nft list table inet starling-tunnel')
    const sets = () => listed().match(/(set|map) \w+[46] \{ # handle \d+|^table.*/gm)
    await configure(wanted)
    const fresh = plain()
    await configure(letting(['10.9.0.1', '172.16.8.0/22'], ['10.9.0.2', '172.16.12.0/22']))
    sh(
      `nft 'table inet starling-tunnel { set old { type mark; }; chain local-in { policy drop; }; }'`,
    )
    const before = sets()
    await restartWith(wanted)
    assert.deepEqual(sets(), before)
    assert.equal(plain(), fresh)
  })

  test('does not fail because of a table that shares its chains', async () => {
    const tenant: NftTableDefinition<{ rule: string }> = {
      name: 'tenant',
      suffix: '-tenant',
      part: 'tenant',
      carrier: tunnelGuardTable,
      contents: ({ rule }) => ({
        sets: [],
        chains: [{ ...hostChains.input, rules: [rule] }],
        marker: /dport 9/,
      }),
    }
    const port = started(runProgram, [tunnelGuardTable, tenant])
    const writeBoth = async (rule: string, sender: string) => {
      const { guard: desired } = letting([sender, '172.16.4.0/22'])
      const outcomes = await Promise.all([
        port.reconcile({ resource: 'guard', table: tunnelGuardTable, desired }),
        port.reconcile({ resource: 'tenant', table: tenant, desired: { rule } }),
      ])
      assert.ok(listed().includes(sender))
      return outcomes.map(({ error }) => error === undefined)
    }
    assert.deepEqual(await writeBoth('nonsense', '10.9.0.1'), [true, false])
    assert.deepEqual(await writeBoth('th dport 9 drop', '10.9.0.2'), [true, true])
    assert.match(listed(), /dport 9 /)
    assert.equal(sh('nft list chains').match(/hook input/g)?.length, 1)
    await port.reconcile({ resource: 'tenant', table: tenant, desired: undefined })
    assert.doesNotMatch(sh('nft list ruleset'), /dport 9 |tenant/)
  })

  test("leaves a tenant's rules in some table, whichever write fails", async () => {
    const tenant: NftTableDefinition<object> = {
      name: 'tenant',
      suffix: '-tenant',
      part: 'tenant',
      carrier: tunnelGuardTable,
      contents: () => ({
        sets: [],
        chains: [{ ...hostChains.input, rules: ['th dport 9 drop'] }],
        marker: /dport 9/,
      }),
    }
    const { guard } = letting(['10.9.0.1', '172.16.4.0/22'])
    for (let firstFailure = 0; firstFailure < 8; firstFailure += 1) {
      sh('nft flush ruleset')
      let writes = 0
      // A failed update is tried again as a rewrite, and then as a replacement.
      const isFailing = () => writes++ >= firstFailure && writes <= firstFailure + 3
      const port = started(
        (...words) => (isFailing() ? runProgram(['false']) : runProgram(...words)),
        [tunnelGuardTable, tenant],
      )
      let isWritten = false
      for (const desired of [guard, guard, undefined, undefined, guard]) {
        const [, { error }] = await Promise.all([
          port.reconcile({ resource: 'guard', table: tunnelGuardTable, desired }),
          desired
            ? port.reconcile({ resource: 'tenant', table: tenant, desired: {} })
            : { error: 'not asked' },
        ])
        isWritten ||= error === undefined
        if (isWritten)
          assert.match(sh('nft list ruleset'), /dport 9 /, `from write ${firstFailure}`)
      }
      await port.stop()
    }
  })

  test('is restored, and removed without a tunnel', async () => {
    await configure(letting(['10.9.0.1', '172.16.4.0/22']))
    sh('nft flush chain inet starling-tunnel local-in')
    const answer = await configure(letting(['10.9.0.1', '172.16.4.0/22']))
    assert.deepEqual(answer, { restored: ['guard'], failed: [] })
    const restarted = started()
    assert.deepEqual(await configure(nothing, restarted), fine)
    assert.equal(sh('nft list tables'), '')
  })
}

function table(): void {
  beforeEach(setUp)
  afterEach(tearDown)

  test('covers both families, and is not written again without a change', async () => {
    assert.deepEqual(await configure(masquerade(pools)), fine)
    const written = ours()
    assert.match(written, /saddr @sources4 .*daddr != @inside4 .*oifname != .*masquerade/)
    assert.match(written, /ip6 saddr @sources6 .*masquerade/)
    assert.match(written, /elements = \{ 172\.16\.8\.0\/22 \}/)
    assert.deepEqual(await configure(masquerade(pools)), fine)
    assert.equal(ours(), written)
  })

  test('changes the elements of its sets, and leaves its rules', async () => {
    const rules = () => ours().match(/masquerade # handle \d+/g)
    await configure(masquerade(pools))
    const before = rules()
    const many = Array.from({ length: 500 }, (_, index) => `10.${index >> 8}.${index & 255}.0/24`)
    for (const inside of [[...pools, '192.168.7.0/24'], [...many, ...pools], pools, []]) {
      assert.deepEqual(await configure(masquerade(inside)), fine)
      assert.deepEqual(rules(), before)
      assert.equal(ours().includes('192.168.7.0/24'), inside.includes('192.168.7.0/24'))
    }
    await configure(masquerade(pools, { bridge: 'br7' }))
    assert.match(ours(), /"br7"/)
  })

  test('is not told again about unchanged elements', async () => {
    const written: string[] = []
    const table = new ManagedNftTable(['inet starling'], (commandLine, input = '') => {
      written.push(input)
      return runProgram(commandLine, input)
    })
    const many = Array.from({ length: 1_000 }, (_, index) => `10.${index >> 8}.${index & 255}.0/24`)
    for (const inside of [
      many,
      [...many, '192.168.7.0/24'],
      ['192.168.0.0/16', ...many.slice(1)],
    ]) {
      const { masquerade: wanted } = masquerade(inside)
      assert.ok(wanted)
      assert.equal(await table.reconcile(masqueradeTable.contents(wanted)), 'written')
      assert.equal(await table.reconcile(masqueradeTable.contents(wanted)), 'as it was')
    }
    assert.deepEqual(written.slice(1), [
      'add element inet starling inside4 { 192.168.7.0/24 }\n',
      'delete element inet starling inside4 { 10.0.0.0/24, 192.168.7.0/24 }\nadd element inet starling inside4 { 192.168.0.0/16 }\n',
    ])
  })

  test('is restored after others flush, empty or change it', async () => {
    await configure(masquerade(pools))
    for (const harm of [
      'nft flush ruleset',
      'nft flush set inet starling inside4',
      'nft flush chain inet starling postrouting',
      'nft insert rule inet starling postrouting accept',
      'nft add element inet starling inside4 { 0.0.0.0/8 }',
    ]) {
      const before = sh('nft list table inet starling')
      sh(harm)
      const answer = await configure(masquerade(pools))
      assert.deepEqual(answer, { restored: ['masquerade'], failed: [] }, harm)
      assert.equal(sh('nft list table inet starling'), before, harm)
    }
  })

  test('left by an earlier run is taken over, or removed if it is not wanted', async () => {
    await configure(masquerade(pools))
    const other = started()
    assert.deepEqual(await configure(masquerade(pools), other), fine)
    const third = started()
    assert.deepEqual(await configure(nothing, third), fine)
    assert.equal(sh('nft list ruleset'), '')
  })

  test('left by an earlier run ends as a new one, whatever it contained', async () => {
    const plain = () => sh('nft list table inet starling').split('\n').sort()
    await configure(masquerade(pools))
    const fresh = plain()
    for (const contents of [
      'flags dormant',
      'set inside4 { type ipv4_addr; elements = { 10.0.0.1 }; }',
      'set inside4 { type ipv4_addr; flags interval; elements = { 172.16.0.0/13 }; }',
      'chain postrouting { type filter hook input priority 0; }',
      'chain postrouting { }',
    ]) {
      sh(`nft 'flush ruleset; table inet starling { ${contents}; }'`)
      await restartWith(masquerade(pools))
      assert.deepEqual(plain(), fresh, contents)
    }
  })

  test('is noticed if it was saved and restored, as with the rule', async () => {
    const mayExist = async () => (await findFirewallLeftovers('starling', starlingNftTables)).hasAny
    const before =
      'table inet starling-90 { chain a { }; }; table ip filter { chain STARLING-90 { }; }'
    sh(`nft '${before}'`)
    assert.equal(await mayExist(), false)
    for (const wanted of [masquerade(pools), opening(4)]) {
      sh('iptables-nft -P FORWARD DROP')
      await configure(wanted)
      sh(`nft list ruleset > ${directory}/saved`)
      await configure(nothing)
      assert.equal(await mayExist(), false)
      sh(`nft -f ${directory}/saved`)
      assert.equal(await mayExist(), true)
      await configure(nothing, started())
      assert.equal(await mayExist(), false)
    }
  })

  test('is one of many: other tables stay unchanged', async () => {
    sh(
      'nft "table inet starling-90 { chain a { type filter hook input priority 0; policy drop; }; }"',
    )
    sh('nft "table ip nat { chain b { type nat hook postrouting priority 100; }; }"')
    const before = sh('nft list ruleset')
    await configure(masquerade(pools))
    await configure(masquerade([]))
    await configure(nothing)
    assert.equal(sh('nft list ruleset'), before)
  })

  test('is not written for a bridge whose name does not fit into a rule', async () => {
    const { failed } = await configure(masquerade(pools, { bridge: 'a"b' }))
    assert.deepEqual(
      failed.map(({ error }) => error),
      ['no rule can name the bridge "a\\"b"'],
    )
    assert.equal(sh('nft list ruleset'), '')
  })
}

function rule(): void {
  beforeEach(setUp)
  afterEach(async () => {
    await tearDown()
    for (const program of ['iptables-legacy', 'ip6tables-legacy'])
      sh(`${program} -P FORWARD ACCEPT; ${program} -F; ${program} -X`)
  })

  const forward = (program = 'iptables-nft') => sh(`${program} -S FORWARD`)
  const jump = '-j STARLING'
  const late = '-A FORWARD -j STARLING-LATE\n'

  test('is added if a policy drops forwarded packets, and removed later', async () => {
    for (const program of ['iptables-nft', 'ip6tables-nft']) sh(`${program} -P FORWARD DROP`)
    sh('iptables-nft -A FORWARD -i eth9 -j ACCEPT')
    const before = sh('iptables-nft-save -t filter | grep -v "^#"')
    assert.deepEqual(await configure(opening(4, 6)), fine)
    assert.equal(
      forward(),
      `-P FORWARD DROP\n-A FORWARD ${jump}\n-A FORWARD -i eth9 -j ACCEPT\n${late}`,
    )
    assert.equal(forward('ip6tables-nft'), `-P FORWARD DROP\n-A FORWARD ${jump}\n${late}`)
    assert.equal(
      sh('iptables-nft -S STARLING'),
      `-N STARLING
-A STARLING -m connmark --mark 0x83000000/0xff000000 -j ACCEPT
-A STARLING -m mark --mark 0x53000000/0xff000000 -j ACCEPT
-A STARLING -o starling0 -m conntrack --ctdir REPLY -j ACCEPT
-A STARLING -o starling0 -m conntrack --ctstate RELATED -j ACCEPT
`,
    )
    const written = sh('nft -a list ruleset')
    assert.deepEqual(await configure(opening(4, 6)), fine)
    assert.equal(sh('nft -a list ruleset'), written, 'nothing is written twice')
    assert.deepEqual(await configure(nothing), fine)
    assert.equal(sh('iptables-nft-save -t filter | grep -v "^#"'), before)
    assert.doesNotMatch(sh('ip6tables-nft -S'), /starling/i)
  })

  test('is not added without restrictions, and removed once there are none', async () => {
    assert.deepEqual(await configure(opening(4)), fine)
    assert.equal(sh('nft list ruleset'), '')
    sh('iptables-nft -P FORWARD DROP')
    await configure(opening(4))
    assert.match(forward(), /STARLING/)
    sh('iptables-nft -P FORWARD ACCEPT')
    await configure(opening(4))
    assert.equal(forward(), '-P FORWARD ACCEPT\n')
  })

  test('returns complete after it was removed, and only once', async () => {
    sh('iptables-nft -P FORWARD DROP')
    await configure(opening(4))
    const before = sh('iptables-nft -S')
    for (const [harm, restored] of [
      [`iptables-nft -D FORWARD ${jump}; iptables-nft -F STARLING; iptables-nft -X STARLING`, true],
      ['nft flush ruleset; iptables-nft -P FORWARD DROP', true],
      ['iptables-nft -D STARLING 1', false],
      [`iptables-nft -A FORWARD ${jump}`, false],
      [`iptables-nft -I FORWARD -j DROP`, false],
    ] as const) {
      sh(harm)
      const answer = await configure(opening(4))
      assert.deepEqual(answer.failed, [])
      assert.deepEqual(answer.restored, restored ? ['opening'] : [], harm)
      sh('iptables-nft -D FORWARD -j DROP 2> /dev/null || true')
      assert.equal(sh('iptables-nft -S'), before, harm)
    }
  })

  test("goes into Docker's chain for users if asked, after the operator's rules", async () => {
    sh('iptables-nft -P FORWARD DROP')
    await configure(opening(4))
    sh('iptables-nft -N DOCKER-USER; iptables-nft -I FORWARD -j DOCKER-USER')
    sh('iptables-nft -A DOCKER-USER -s 192.0.2.1/32 -j DROP; iptables-nft -A DOCKER-USER -j RETURN')
    assert.deepEqual(await configure(opening(4)), fine)
    assert.equal(
      sh('iptables-nft -S DOCKER-USER'),
      `-N DOCKER-USER\n-A DOCKER-USER -s 192.0.2.1/32 -j DROP\n-A DOCKER-USER ${shortcutRule}\n-A DOCKER-USER ${jump}\n-A DOCKER-USER -j RETURN\n`,
    )
    assert.equal(forward(), `-P FORWARD DROP\n-A FORWARD -j DOCKER-USER\n${late}`)
    const running = sh('iptables-nft -S')
    await firewall.stop()
    assert.equal(sh('iptables-nft -S'), running, 'a stop leaves the rules as they are')
    firewall = started()
    await configure(opening(4))
    await configure(nothing)
    assert.doesNotMatch(sh('iptables-nft -S'), /starling|connmark/i)
  })

  test('matches the marks of packets on a kernel without xt_connmark', async () => {
    const port = started(async (words, input = '') => {
      if (!input.includes('-m connmark')) return runProgram(words, input)
      throw new ProgramError(`${words[0]}: Warning: Extension connmark revision 0 not supported`)
    })
    sh('iptables-nft -P FORWARD DROP')
    assert.deepEqual(await configure(opening(4), port), fine)
    assert.match(sh('iptables-nft -S STARLING'), /-m mark --mark 0x53/)
    assert.match(sh('nft list table inet starling-forward'), /chain unmark/)
  })

  for (const program of ['iptables-nft', 'iptables-legacy']) {
    test(`follows what the operator adds to Docker's chain later, with ${program}`, async () => {
      const other = createFirewall({
        ownTables: starlingNftTables,
        name: 'starling-90',
        clock: realClock,
      })
      const after = async (change: string) => {
        sh(`${program} ${change}`)
        for (const port of [firewall, other, firewall])
          assert.deepEqual(await configure(opening(4), port), fine)
        return ['DOCKER-USER', 'FORWARD'].map((chain) =>
          sh(`${program} -S ${chain}`)
            .match(/(?<=-j )\S+/g)
            ?.filter((target) => !target.endsWith('-LATE') && target !== 'ACCEPT')
            .join(' '),
        )
      }
      sh(`${program} -P FORWARD DROP; ${program} -N DOCKER-USER; ${program} -A FORWARD -j LOG`)
      assert.deepEqual(await after('-I FORWARD -j DOCKER-USER'), [
        'STARLING-90 STARLING',
        'DOCKER-USER LOG',
      ])
      assert.deepEqual(await after('-A DOCKER-USER -s 192.0.2.1 -j DROP'), [
        'DROP STARLING-90 STARLING',
        'DOCKER-USER LOG',
      ])
      assert.deepEqual(await after('-I DOCKER-USER -s 10.0.0.0/8 -j RETURN'), [
        'RETURN DROP STARLING-90 STARLING',
        'DOCKER-USER STARLING-90 STARLING LOG',
      ])
      assert.deepEqual(await after('-D DOCKER-USER 1'), [
        'DROP STARLING-90 STARLING',
        'DOCKER-USER LOG',
      ])
    })
  }

  test('disappears along with a saved and restored copy, whichever program restored it', async () => {
    sh('iptables-nft -P FORWARD DROP; iptables-nft -N THEIRS; iptables-nft -A THEIRS -j ACCEPT')
    // Afterwards the rules of others are there twice, which is not ours to fix.
    const rules = () => [...new Set(sh('iptables-nft -S').split('\n'))]
    const before = rules()
    const restoring = [
      'nft list ruleset > saved; nft -f saved',
      'nft list ruleset > saved; nft flush ruleset; nft -f saved; nft -f saved',
      'iptables-nft-save > saved; iptables-nft-restore --noflush < saved',
      'iptables-nft-save > saved; iptables-nft-restore < saved',
      'iptables-nft -A THEIRS -i eth7 -g STARLING',
    ]
    for (const restore of restoring) {
      await configure(opening(4))
      const opened = rules()
      sh(`cd ${directory}; ${restore}`)
      // nft also brings a copy of our own table back, which is then written again.
      const restored = restore.startsWith('nft') ? ['opening'] : []
      assert.deepEqual(await configure(opening(4)), { restored, failed: [] }, restore)
      assert.deepEqual(rules(), opened, restore)
      assert.equal(sh('iptables-nft -S | grep -c -- "-j STARLING$"'), '1\n')
      sh(`cd ${directory}; ${restore}`)
      assert.deepEqual(await configure(nothing), fine, restore)
      assert.deepEqual(rules(), before, restore)
    }
  })

  test('opens chains that iptables does not see, and leaves those that drop nothing', async () => {
    // Rules as people write them, rules as firewalld writes them, and one that only counts.
    sh(`nft '
      table ip filter { chain forward { type filter hook forward priority 0; policy drop; ct state established accept; }; }
      table inet wall { chain zones { iifname "starling0" accept; }
        chain f { type filter hook forward priority 10; jump zones; reject with icmpx admin-prohibited; }; }
      table inet calm { chain f { type filter hook forward priority 0; tcp flags syn counter; }; }'`)
    const before = sh('nft -s list ruleset')
    assert.deepEqual(await configure(opening(4, 6)), fine)
    const opened = sh('nft -s list ruleset')
    for (const place of ['ip filter forward', 'inet wall f']) {
      assert.match(sh(`nft list chain ${place}`), /policy [a-z]+;\n\s+jump starling-opening\n/)
    }
    assert.match(opened, /chain starling-opening {\n\s+ct mark .* accept\n\s+meta mark .* accept\n/)
    assert.doesNotMatch(sh('nft list table inet calm'), /starling/)
    const written = sh('nft -a list ruleset')
    assert.deepEqual(await configure(opening(4, 6)), fine)
    assert.equal(sh('nft -a list ruleset'), written, 'nothing is written twice')

    for (const [harm, restored] of [
      ['nft flush chain inet wall f; nft add rule inet wall f drop', true],
      ['nft insert rule ip filter forward drop', false],
      ['nft flush chain inet wall starling-opening', false],
      [`nft list ruleset > ${directory}/saved; nft -f ${directory}/saved`, true],
    ] as const) {
      sh(harm)
      const answer = await configure(opening(4, 6))
      assert.deepEqual(answer, { failed: [], restored: restored ? ['opening'] : [] }, harm)
      assert.equal(sh('nft list ruleset | grep -c "jump starling-opening"'), '2\n', harm)
      assert.match(sh('nft list chain ip filter forward'), /drop;\n\s+jump starling-opening\n/)
    }
    sh('nft flush chain inet wall f')
    await configure(opening(4, 6))
    assert.doesNotMatch(sh('nft list table inet wall'), /opening/, 'nothing drops there any more')
    sh(`nft flush ruleset; nft '${before}'`)
    await configure(opening(4, 6))
    assert.equal(sh('nft -s list ruleset'), opened)
    sh(`nft list ruleset > ${directory}/saved`)
    assert.deepEqual(await configure(nothing), fine)
    assert.equal(sh('nft -s list ruleset'), before)
    sh(`nft flush ruleset; nft -f ${directory}/saved`)
    assert.deepEqual(await configure(nothing), fine)
    assert.equal(sh('nft -s list ruleset'), before, 'restored, it goes again')
  })

  test('keeps its table if nft fails to list the chains', async () => {
    sh(`nft 'table inet own { chain f { type filter hook forward priority 0; policy drop; }; }'`)
    await configure(opening(4))
    const before = sh('nft list table inet starling-forward')
    await whileFailing('nft', '--json list chains', () => configure(opening(4)))
    assert.equal(sh('nft list table inet starling-forward'), before)
  })

  test('keeps its table while an accept rule cannot be removed', async () => {
    sh('iptables-nft -P FORWARD DROP')
    await configure(opening(4))
    await whileFailing('iptables-nft-restore', '--noflush -w 5', () => configure(nothing))
    assert.match(sh('nft list tables'), /starling-forward/)
    await configure(nothing)
    assert.doesNotMatch(sh('nft list ruleset'), /starling/i)
  })

  test("keeps strangers out if firewalld's rules cannot be read at its start", async () => {
    const policy = chainOfPolicy('docker-forwarding')
    sh(`nft 'table inet firewalld { chain ${policy} { accept; }
      chain filter_FORWARD { type filter hook forward priority 10; oifname "starling0" jump ${policy}; reject; }; }'`)
    const listRules = () => sh('nft list chain inet starling-forward stranger')
    await configure(opening(4))
    const before = listRules()
    assert.match(before, /drop/)
    await firewall.stop()
    await whileFailing('nft', '--json list table inet firewalld', () =>
      configure(opening(4), started()),
    )
    assert.equal(listRules(), before)
  })

  test("changes no mark if another program uses the mark's highest byte", async () => {
    sh(
      'iptables-nft -P FORWARD DROP; iptables-nft -t mangle -A PREROUTING -j MARK --set-mark 0x53000000',
    )
    await configure(opening(4))
    assert.doesNotMatch(sh('nft list table inet starling-forward'), /mark set/)
  })

  test('is removed once iptables no longer sees its own chain', async () => {
    sh('iptables-nft -P FORWARD DROP')
    await configure(opening(4))
    sh("nft 'add rule ip filter FORWARD ct state vmap { new : drop }'")
    assert.doesNotMatch(sh('iptables-nft-save'), /STARLING/)
    assert.deepEqual(await configure(opening(4)), fine)
    await configure(nothing)
    assert.doesNotMatch(sh('nft list ruleset'), /starling/i)
  })

  test('names tables that only their owner may change, and opens the others', async () => {
    const owner = spawn('nft', ['-i'], { stdio: ['pipe', 'ignore', 'ignore'] })
    try {
      const hook = 'type filter hook forward priority 0; policy drop;'
      owner.stdin.write(`add table inet a { flags owner; }\nadd chain inet a f { ${hook} }\n`)
      await until('the table is there', () => sh('nft list ruleset').includes('policy drop'))
      sh(`nft 'table inet b { chain f { ${hook} }; }'`)
      const { failed } = await configure(opening(4))
      assert.match(failed[0]?.error ?? '', /^table inet a stays as it is/)
      assert.match(sh('nft list table inet b'), /jump starling-opening/)
    } finally {
      owner.stdin.end()
      await once(owner, 'exit')
    }
    assert.deepEqual(await configure(opening(4)), fine)
  })

  test('goes into the flavour of iptables that restricts', async () => {
    sh('iptables-legacy -P FORWARD DROP')
    assert.deepEqual(await configure(opening(4, 6)), fine)
    assert.equal(forward('iptables-legacy'), `-P FORWARD DROP\n-A FORWARD ${jump}\n${late}`)
    assert.equal(sh('nft list tables'), 'table inet starling-forward\n')
    sh(`iptables-legacy -D FORWARD 1`)
    assert.deepEqual((await configure(opening(4))).restored, ['opening'])
    await configure(nothing)
    assert.equal(sh('iptables-legacy -S'), '-P INPUT ACCEPT\n-P FORWARD DROP\n-P OUTPUT ACCEPT\n')
  })

  test('reads legacy rules each time, because nothing reports their changes', async () => {
    sh('iptables-legacy -P FORWARD DROP')
    const withHosts = (count: number): HostFirewall => ({
      opening: { ...usualRules, cluster: usualRules.cluster.slice(0, count) },
    })
    for (const count of [1, 2]) await configure(withHosts(count))
    sh('iptables-legacy -D FORWARD 1')
    await configure(withHosts(3))
    assert.equal(forward('iptables-legacy'), `-P FORWARD DROP\n-A FORWARD ${jump}\n${late}`)
  })

  test('marks no connection beside a legacy table that no program can list', async () => {
    sh('iptables-nft -P FORWARD DROP; iptables-legacy -S')
    const folder = mkdtempSync(join(directory, 'programs-'))
    for (const name of ['nft', 'iptables-nft', 'iptables-nft-save', 'iptables-nft-restore'])
      sh(`ln -s "$(command -v ${name})" ${folder}`)
    const { PATH } = environmentForChildPrograms
    environmentForChildPrograms.PATH = folder
    await configure(opening(4)).finally(() => Object.assign(environmentForChildPrograms, { PATH }))
    const table = sh('nft list table inet starling-forward')
    assert.match(table, /meta mark set meta mark \| 0x53/)
    assert.doesNotMatch(table, /ct mark set 0x83/)
  })
}

function changes(): void {
  beforeEach(setUp)
  afterEach(tearDown)

  test('is reported whichever program made it, unless it is in an irrelevant table', async () => {
    await configure(masquerade(pools))
    let reported = Promise.withResolvers<void>()
    let times = 0
    firewall.watch(() => {
      times += 1
      reported.resolve()
    })
    sh('nft add table inet other; nft add table ip nat')
    // Each request first reads what the kernel has reported.
    await configure(masquerade(pools))
    assert.equal(times, 0)
    for (const harm of ['iptables-nft -P FORWARD DROP', 'nft flush ruleset']) {
      reported = Promise.withResolvers<void>()
      sh(harm)
      await reported.promise
    }
  })
}
