/** Changes the agent's tables behind its back, with real nft and both monitors. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { afterEach, describe, test } from 'node:test'
import { until } from '../../../simulations/lab/poll.ts'
import { childPidsOf } from '../../../simulations/lab/processes.ts'
import { createFirewall } from '../../../src/adapters/firewall/firewall.ts'
import { type FirewallCommandRunner, runProgram } from '../../../src/adapters/firewall/program.ts'
import { nativeMonitorPath } from '../../../src/adapters/netlink/kernel-monitor.ts'
import { NftablesListener } from '../../../src/adapters/netlink/nftables-listener.ts'
import type { NftTableContents, NftTableDefinition } from '../../../src/core/kernel/tables/table.ts'
import type { Firewall } from '../../../src/ports/firewall.ts'
import { starlingNftTables } from '../../all-features.ts'
import { rerunInNamespace } from '../netlink/in-namespace.ts'

const table: NftTableDefinition<NftTableContents> = {
  name: 'test',
  suffix: '-test',
  part: 'test',
  frames: 'bridge',
  contents: (contents) => contents,
}
const inet = 'inet starling-test'
const bridge = 'bridge starling-test'

/** Admits UDP to port 9 at 127.0.0.1 and at `more`, and counts what it drops for 127.0.0.2. */
const contentsWith = (more: readonly string[] = []): NftTableContents => ({
  sets: [
    { name: 'admitted', type: 'type ipv4_addr', elements: ['127.0.0.1', ...more] },
    { name: 'isolated', type: 'type ipv4_addr; counter', elements: ['127.0.0.1', '127.0.0.2'] },
    { name: 'seen', type: 'type ipv4_addr; flags dynamic, timeout; timeout 5s', elements: [] },
  ],
  chains: [
    {
      name: 'input',
      base: 'type filter hook input priority 0',
      rules: [
        'udp dport 9 update @seen { ip daddr }',
        'udp dport 9 ip daddr @admitted accept',
        'udp dport 9 ip daddr @isolated drop',
      ],
    },
  ],
  frames: { sets: [{ name: 'ports', type: 'type ifname', elements: ['"a"'] }], chains: [] },
  marker: /@isolated drop/,
})

const addresses = (count: number): string[] =>
  Array.from({ length: count }, (_, at) => `10.${at >> 16}.${(at >> 8) & 255}.${at & 255}`)

const nft = (script: string): string => execFileSync('nft', [script], { encoding: 'utf8' })
const listed = (): string[] => nft('list ruleset').split('\n').sort()
const monitorPid = (): number | undefined =>
  childPidsOf(process.pid).find((pid) =>
    /nftables/.test(readFileSync(`/proc/${pid}/cmdline`, 'utf8')),
  )

const firewalls: Firewall[] = []

/** Its clock moves only by the waits, which end at once. */
function keeper(
  program: string,
  write: FirewallCommandRunner = runProgram,
  buffer: { receiveBytes?: number } = {},
) {
  const seen = {
    scripts: [] as string[],
    waitsMs: [] as number[],
    reports: 0,
    now: 0,
    foreignRule: undefined as string | undefined,
  }
  const firewall = createFirewall({
    ownTables: starlingNftTables,
    name: 'starling',
    clock: {
      now: () => seen.now,
      schedule(at, callback) {
        seen.waitsMs.push(at - seen.now)
        seen.now = at
        queueMicrotask(callback)
        return () => {}
      },
    },
    listen: (handlers) => new NftablesListener(handlers, { program, ...buffer }),
    write(commandLine, script = '') {
      seen.scripts.push(script)
      return write(commandLine, script)
    },
  })
  firewall.watch(() => {
    seen.reports += 1
  })
  firewalls.push(firewall)
  /** Returns what it did: `nothing`, `difference`, `whole`, `restored`, or an error. */
  async function keep(desired = contentsWith(), more: { isResync?: true } = {}): Promise<string> {
    seen.scripts.length = 0
    const { error, restored, foreignRule } = await firewall.reconcile({
      resource: 'test',
      table,
      desired,
      ...more,
    })
    seen.foreignRule = foreignRule
    if (error || restored?.length) return error || 'restored'
    if (seen.scripts.length === 0) return 'nothing'
    return /^(flush|delete) table/m.test(seen.scripts.join('')) ? 'whole' : 'difference'
  }
  return { keep, seen }
}

async function tearDown(): Promise<void> {
  await Promise.all(firewalls.splice(0).map((each) => each.stop()))
  nft('flush ruleset')
}

if (await rerunInNamespace(import.meta.url)) {
  assert.notEqual(nativeMonitorPath(), '', 'npm run build has compiled the monitor')
  execFileSync('ip', ['link', 'set', 'lo', 'up'])
  describe('with the native monitor', () => listening(nativeMonitorPath()))
  describe('with the monitor in Node', () => listening(''))
  describe('a table', () => writing(nativeMonitorPath()))
}

function listening(program: string): void {
  afterEach(tearDown)

  test('every kind of foreign change is reported and repaired', async () => {
    const { keep, seen } = keeper(program)
    await keep()
    const before = listed()
    const handle = () =>
      /drop # handle (\d+)/.exec(
        execFileSync('nft', ['-a', 'list', 'ruleset'], { encoding: 'utf8' }),
      )?.[1]
    for (const harm of [
      () => `flush set ${inet} isolated`,
      () => `delete element ${inet} admitted { 127.0.0.1 }`,
      () => `add element ${inet} admitted { 127.0.0.2 }`,
      () => `add element ${inet} seen { 127.0.0.2 }`,
      () => `insert rule ${inet} input accept`,
      () => `replace rule ${inet} input handle ${handle()} accept`,
      () => `add chain ${inet} input { policy drop; }`,
      () => `add table ${inet} { flags dormant; }`,
      () => `add chain ${inet} more { type filter hook output priority 0; policy drop; }`,
      () => `add map ${inet} more { type mark : verdict; }; add set ${inet} other { type mark; }`,
      () => `add element ${inet} admitted { 10.0.0.1 }; add element ${inet} isolated { 10.0.0.1 }`,
      () => `delete table ${inet}; table ${inet} { set admitted { type ipv4_addr; }; }`,
      () => `flush set ${bridge} ports`,
      () => `delete table ${bridge}`,
      () => 'flush ruleset',
    ]) {
      const command = harm()
      const { reports } = seen
      nft(command)
      await until(command, () => seen.reports > reports)
      assert.equal(await keep(), 'restored', command)
      assert.deepEqual(listed(), before, command)
      assert.equal(await keep(), 'nothing', command)
    }
  })

  test("its own writes and a neighbour's are no foreign change", async () => {
    const { keep, seen } = keeper(program, async (commandLine, script) => {
      nft('add element inet other s { 1 }; delete element inet other s { 1 }')
      await runProgram(commandLine, script)
      nft('add rule inet other c counter')
    })
    nft('table inet other { set s { type mark; }; chain c { }; }')
    await keep()
    assert.equal(await keep(contentsWith(['10.0.0.1'])), 'difference')
    assert.equal(await keep(contentsWith(['10.0.0.1'])), 'nothing')
    assert.equal(seen.reports, 0)
  })

  test('a foreign change during a write of its own is repaired, before or after it', async () => {
    const harms = { before: '', after: '' }
    const { keep } = keeper(program, async (commandLine, script) => {
      if (harms.before) nft(harms.before)
      await runProgram(commandLine, script)
      if (harms.after) nft(harms.after)
    })
    await keep()
    for (const [moment, more] of [
      ['before', '10.0.0.1'],
      ['after', '10.0.0.2'],
    ] as const) {
      harms[moment] = `flush set ${inet} isolated`
      assert.equal(await keep(contentsWith([more])), 'difference')
      harms[moment] = ''
      assert.equal(await keep(contentsWith([more])), 'restored')
      assert.match(nft(`list set ${inet} isolated`), /127\.0\.0\.2/)
    }
  })

  test('a change is repaired that was made while no monitor ran', async () => {
    const { keep, seen } = keeper(program)
    await keep()
    const before = listed()
    process.kill(monitorPid() ?? Number.NaN, 'SIGKILL')
    nft(`flush set ${inet} isolated`)
    await until('it is reported', () => seen.reports > 0)
    assert.equal(await keep(), 'whole')
    assert.deepEqual(listed(), before)
    assert.equal(await keep(), 'nothing')
  })

  test('an overflow by its own write leads to no other write, and hides no foreign change', async () => {
    const during = { overflows: false, harm: '' }
    const overflowing: FirewallCommandRunner = async (commandLine, input) => {
      if (!during.overflows) return runProgram(commandLine, input)
      const pid = monitorPid() ?? Number.NaN
      process.kill(pid, 'SIGSTOP')
      execFileSync('sh', ['-c', 'cat | nft -f -'], { input })
      if (during.harm) nft(during.harm)
      return process.kill(pid, 'SIGCONT')
    }
    const { keep, seen } = keeper(program, overflowing, { receiveBytes: 16_384 })
    const many = contentsWith(addresses(5_000))
    during.overflows = true
    await keep(many)
    await until('a monitor runs', monitorPid)
    assert.equal(await keep(many), 'nothing')
    assert.equal(seen.reports, 0)
    during.harm = `flush set ${inet} isolated`
    assert.equal(await keep(), 'difference')
    assert.ok(seen.reports > 0)
    during.overflows = false
    assert.equal(await keep(), 'whole')
    assert.match(nft(`list set ${inet} isolated`), /127\.0\.0\.2/)
  })
}

function writing(program: string): void {
  afterEach(tearDown)

  test('a resync refills a large set only if the kernel has other elements', async () => {
    const { keep, seen } = keeper(program)
    const elements = ['fd00::/32', 'fd01::1/128'].concat(
      Array.from({ length: 300 }, (_, at) => `fd02:${(at + 1).toString(16)}::/64`),
    )
    const sets = [
      { name: 'six', type: 'type ipv6_addr; flags interval', elements },
      {
        name: 'four',
        type: 'type ipv4_addr; flags interval',
        elements: addresses(300).map((each) => `${each}/32`),
      },
    ]
    const contents = { ...contentsWith(), sets: [...contentsWith().sets, ...sets] }
    const refilled = async () => {
      await keep(contents, { isResync: true })
      return seen.scripts.join('').match(/(?<=^flush set inet \S+ )(four|six)/gm)
    }
    await keep(contents)
    const before = listed()
    assert.equal(await refilled(), null)
    for (const harm of [
      `add element ${inet} four { 10.9.9.9 }`,
      `delete element ${inet} four { 10.0.0.7 }; add element ${inet} four { 10.9.9.9 }`,
    ]) {
      nft(harm)
      assert.deepEqual(await refilled(), ['four'])
      assert.deepEqual(listed(), before)
    }
  })

  test('is refilled by a resync without losing a packet or a count', async (t) => {
    const { keep } = keeper(program)
    const socket = createSocket('udp4')
    t.after(() => socket.close())
    await once(socket.bind(9), 'listening')
    await keep()
    for (let at = 0; at < 3; at += 1)
      await new Promise((resolve) => socket.send('', 9, '127.0.0.2', resolve))
    // Each packet that arrives leads to the next.
    const echo = () => socket.send('', 9, '127.0.0.1')
    socket.on('message', echo)
    echo()
    await once(socket, 'message')
    assert.equal(await keep(), 'nothing', 'packets fill a set')
    for (let at = 0; at < 10; at += 1)
      assert.equal(await keep(contentsWith(), { isResync: true }), 'whole')
    socket.off('message', echo)
    const counts = nft(`list set ${inet} isolated`)
    assert.match(counts, /127\.0\.0\.1 counter packets 0 /)
    assert.match(counts, /127\.0\.0\.2 counter packets 3 /)
  })

  test('leaves a set that it deletes filled, for the packets in flight', async () => {
    const { keep, seen } = keeper(program)
    await keep()
    nft(`add set ${inet} former { type ipv4_addr; elements = { 127.0.0.1 }; }`)
    assert.equal(await keep(), 'restored')
    assert.doesNotMatch(nft('list ruleset'), /former/)
    assert.doesNotMatch(seen.scripts.join(), /flush set .* former/)
  })

  test('is repaired without writing the sets that nobody has touched', async () => {
    const { keep, seen } = keeper(program)
    await keep(contentsWith(['10.0.0.1']))
    nft(`flush set ${inet} isolated; flush chain ${inet} input`)
    assert.equal(await keep(contentsWith(['10.0.0.1'])), 'restored')
    assert.doesNotMatch(seen.scripts.join(), /10\.0\.0\.1/)
    nft(`flush chain ${inet} input`)
    assert.equal(await keep(contentsWith(['10.0.0.2'])), 'restored')
    assert.match(nft(`list set ${inet} admitted`), /{ 10\.0\.0\.2, 127\.0\.0\.1 }/)
  })

  test('with many intervals loses an element without a command for which nft reads them', async () => {
    const { keep, seen } = keeper(program)
    const elements = addresses(10_001)
    const withBlock = ({ sets, ...rest }: NftTableContents) => ({
      ...rest,
      sets: [...sets, { name: 'block', type: 'type ipv4_addr; flags interval', elements }],
    })
    await keep(withBlock(contentsWith(['192.0.2.1'])))
    await keep(withBlock(contentsWith()))
    assert.doesNotMatch(seen.scripts.join(), / element |10\.0\.0\.1/)
    assert.match(nft(`list set ${inet} admitted`), /{ 127\.0\.0\.1 }/)
  })

  test('loses an element without that command beside a large set of bans, too', async () => {
    const { keep, seen } = keeper(program)
    await keep(contentsWith(['192.0.2.1', '192.0.2.2']))
    assert.equal(await keep(contentsWith(['192.0.2.1'])), 'difference')
    const bans = addresses(6_000).filter((_, at) => at % 2 === 0)
    nft(`table ip bans { set banned { type ipv4_addr; flags interval; elements = { ${bans} }; }; }`)
    await keep(contentsWith())
    assert.doesNotMatch(seen.scripts.join(), / element /)
    assert.match(nft(`list set ${inet} admitted`), /{ 127\.0\.0\.1 }/)
  })

  test('is repaired without declaring a chain, unless its policy was changed', async () => {
    const { keep } = keeper(program)
    await keep()
    let declarations = 0
    const listener = new NftablesListener({
      onCommit(changes) {
        if (changes.some(({ objectKind }) => objectKind === 'base chain')) declarations += 1
      },
      onMissed() {},
    })
    await using _listener = { [Symbol.asyncDispose]: () => listener.stop() }
    await listener.catchUp()
    const intact = listed()
    nft(`insert rule ${inet} input iifname wt0 accept`)
    assert.equal(await keep(), 'restored')
    await listener.catchUp()
    assert.equal(declarations, 0)
    nft(`add chain ${inet} input { policy drop; }`)
    assert.equal(await keep(), 'restored')
    assert.deepEqual(listed(), intact)
  })

  test('names the rule that another program keeps adding, for five minutes', async () => {
    const { keep, seen } = keeper(program)
    await keep()
    const foreignRuleAfter = async (script: string) => {
      nft(script)
      seen.now += 60_000
      await keep()
      return seen.foreignRule
    }
    for (let round = 0; round < 3; round += 1)
      assert.equal(await foreignRuleAfter('flush ruleset'), undefined)
    seen.now += 300_000
    const insertion = `insert rule ${inet} input iifname wt0 accept`
    for (const expected of [undefined, undefined, 'iifname "wt0" accept'])
      assert.equal(await foreignRuleAfter(insertion), expected)
    seen.now += 300_000
    await keep()
    assert.equal(seen.foreignRule, undefined)
  })

  test('that two agents want is repaired once a second, and at once after a calm period', async () => {
    const one = keeper(program)
    const other = keeper(program)
    for (let round = 0; round < 6; round += 1) for (const { keep } of [one, other]) await keep()
    assert.deepEqual(one.seen.waitsMs, [1_000, 1_000])
    one.seen.now += 10_000
    assert.equal(await one.keep(), 'restored')
    assert.equal(one.seen.waitsMs.length, 2)
  })

  test('gets and loses chains that lead to each other as a difference', async () => {
    const { keep } = keeper(program)
    const plain = contentsWith()
    await keep()
    const before = listed()
    const branched = {
      ...plain,
      sets: [
        ...plain.sets,
        { name: 'ways', type: 'type mark : verdict', elements: ['1 : jump last'] },
        {
          name: 'block',
          type: 'type ipv4_addr; flags interval',
          elements: ['10.0.0.0/8', '11.0.0.0/8'],
        },
      ],
      chains: [
        { name: 'first', rules: ['jump second'] },
        { name: 'last', rules: ['ip saddr @block accept'] },
        { name: 'second', rules: ['meta mark vmap @ways', 'goto last'] },
        ...plain.chains.map((chain) => ({ ...chain, rules: ['jump first', ...chain.rules] })),
      ],
    }
    assert.equal(await keep(branched), 'difference')
    assert.match(nft(`list set ${inet} block`), /10\.0\.0\.0\/8, 11\.0\.0\.0\/8/)
    assert.equal(await keep(plain), 'difference')
    assert.deepEqual(listed(), before)
  })

  test('is written only once if nft is killed, and takes the next difference', async () => {
    let isKilled = true
    const { keep, seen } = keeper(program, (commandLine, script) =>
      runProgram(isKilled ? ['sh', '-c', 'kill -9 $$'] : commandLine, script),
    )
    nft(`add table ${inet}`)
    for (const next of ['whole', 'difference']) {
      isKilled = true
      assert.match(await keep(contentsWith(['10.0.0.1'])), /ended by SIGKILL/)
      assert.equal(seen.scripts.length, 1)
      isKilled = false
      assert.equal(await keep(contentsWith(next === 'whole' ? [] : ['10.0.0.2'])), next)
    }
  })
}
