/** Plans drawn sequences of settings against a model of a firewall, and kills the commands at drawn moments. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BaseChain } from '../../../src/adapters/firewall/evaluate-chains.ts'
import { planOpenings } from '../../../src/adapters/firewall/frontends/plan-openings.ts'
import { withRuntimeCopy } from '../../../src/adapters/firewall/frontends/rules.ts'
import { findRefusals } from '../../../src/adapters/firewall/refusals.ts'
import type { Host } from '../../../src/cli/changes/area.ts'
import { type Change, type Entry, keyOf } from '../../../src/cli/changes/entry.ts'
import { firewall } from '../../../src/cli/changes/firewall.ts'
import { Journal } from '../../../src/cli/changes/journal.ts'
import { formatJournal, parseJournal } from '../../../src/cli/changes/journal-file.ts'
import { StepReporter } from '../../../src/cli/step-reporter.ts'
import { stringifySetting } from '../../../src/config/config.ts'
import { listFirewallNeeds } from '../../../src/config/firewall-needs.ts'
import { features } from '../../../src/features/features.ts'
import { parseAddressOrThrow } from '../../core/fixtures.ts'
import { fc } from '../../seed.ts'
import { hostWith } from './host.ts'

const anySettings = fc.record({
  port: fc.constantFrom('7871', '7881'),
  'tunnel-port': fc.constantFrom('4790', '4791'),
  encrypt: fc.constantFrom('off', 'on', 'required'),
  dns: fc.constantFrom('true', 'false'),
  'open-forward': fc.constantFrom('true', 'false'),
  'allow-from': fc.constantFrom('none', '10.9.0.0/16', '10.9.1.0/24,2001:db8::/32'),
  bridge: fc.constantFrom('starling0', 'starling1'),
  pool: fc.constantFrom('10.48.0.0/12', '10.64.0.0/12,fd00:10::/48'),
})

const anySite = fc.record({
  frontend: fc.constantFrom('ufw', 'firewalld'),
  hasDocker: fc.boolean(),
})

type Settings = Readonly<Record<string, string>>
type Site = typeof anySite extends fc.Arbitrary<infer Value> ? Value : never

class Killed extends Error {}

/** A rule is known by the key of its entry. */
class ModelHost {
  readonly rules = new Set<string>()
  journalText = ''
  readonly #site: Site
  /** How many more changes and writes of the journal the present command gets. */
  #fuel = Number.POSITIVE_INFINITY

  constructor(site: Site) {
    this.#site = site
  }

  /** As `set --open-firewall`, or without settings as `down`. Returns the objects of its steps. */
  async run(settings: Settings | undefined, { fuel = Infinity, flags = ['--json'] } = {}) {
    this.#fuel = fuel
    const steps = new StepReporter(flags)
    const journal = new Journal(this.#file, steps)
    const host = hostWith(settings ?? {}, steps)
    try {
      if (settings) await journal.apply('firewall', this.#findMissing(host), this.#planUndo)
      const made = await firewall.findMade(host, await journal.list('firewall'))
      const unwanted = settings ? await firewall.selectUnwanted(host, made) : made
      await journal.undo(unwanted, this.#planUndo)
    } catch (thrown) {
      if (!(thrown instanceof Killed)) throw thrown
    }
    return steps.reported.map(({ text }) => text.replace(/^(ran|would run) /, ''))
  }

  #findMissing({ loaded }: Host): Change[] {
    const pools = loaded.config.pools.map(({ prefix }) => prefix)
    const site = {
      bridge: loaded.config.bridge,
      pools,
      subnets: pools,
      opens: loaded.config.firewall?.opensForwarding === true,
      uplink: { name: 'eth0', address: parseAddressOrThrow('10.0.1.70') },
      peers: [],
    }
    const chains = closedChainsOf(this.#site.frontend)
    const needs = listFirewallNeeds(loaded.settings.map(stringifySetting), features)
    const refusals = findRefusals(
      new Map([4, 6].map((family) => [family as 4 | 6, chains])),
      needs,
      site,
    )
    return planOpenings(refusals, site, this.#site)
      .flatMap(({ steps }) => steps)
      .flatMap((step) => (step.type === 'command' ? [step] : []))
      .flatMap(({ words, adds = [] }): Change[] => {
        const entries = adds.flatMap(withRuntimeCopy)
        const rules = entries.map(keyOf)
        if (rules.every((rule) => this.rules.has(rule))) return []
        const run = async () => {
          this.#burnFuel()
          for (const rule of rules) this.rules.add(rule)
        }
        return [{ subject: 'firewall', action: ['run', words.join(' ')], run, entries }]
      })
  }

  readonly #file = {
    path: 'journal',
    read: async () => parseJournal(this.journalText),
    write: async (entries: Parameters<typeof formatJournal>[0]) => {
      this.#burnFuel()
      this.journalText = formatJournal(entries)
    },
  }

  readonly #planUndo = async (entry: Entry): Promise<Change | undefined> => {
    const run = async () => {
      this.#burnFuel()
      this.rules.delete(keyOf(entry))
    }
    const removal = { subject: 'firewall', action: ['run', keyOf(entry)], run } as const
    return this.rules.has(keyOf(entry)) ? removal : undefined
  }

  #burnFuel(): void {
    this.#fuel -= 1
    if (this.#fuel < 0) throw new Killed()
  }
}

function closedChainsOf(frontend: Site['frontend']): BaseChain[] {
  const rule = { text: '', matches: () => false, action: { type: 'pass-on' } }
  const ofUfw = { name: 'ufw-before-input', rules: [rule] }
  return (['input', 'forward', 'output'] as const).map(
    (hook) =>
      ({
        name: hook,
        hook,
        origin: { type: 'nft', family: 'inet', table: frontend, chain: hook },
        isOpenable: frontend === 'ufw',
        policy: 'drop',
        rules: [],
        tableChains: new Map(frontend === 'ufw' ? [[ofUfw.name, ofUfw]] : []),
      }) as unknown as BaseChain,
  )
}

const anyHistory = fc.array(
  fc.record({
    settings: fc.option(anySettings, { nil: undefined }),
    fuel: fc.option(fc.nat(40), { nil: Infinity, freq: 2 }),
  }),
  { maxLength: 4 },
)

async function hostAfter(
  site: Site,
  history: readonly { settings: Settings | undefined; fuel: number }[],
) {
  const host = new ModelHost(site)
  for (const { settings, fuel } of history) await host.run(settings, { fuel })
  return host
}

const runs = { numRuns: 60 }

test('wherever a command is killed, the journal alone undoes everything', () =>
  fc.assert(
    fc.asyncProperty(anySite, anyHistory, async (site, history) => {
      const host = await hostAfter(site, history)
      const listed = parseJournal(host.journalText).entries.map(keyOf)
      for (const rule of host.rules) assert.ok(listed.includes(rule), rule)
      await host.run(undefined)
      assert.deepEqual([[...host.rules], host.journalText], [[], ''])
    }),
    runs,
  ))

test('a host gets the rules of a new host, and keeps none that names a former setting', () =>
  fc.assert(
    fc.asyncProperty(anySite, anyHistory, anySettings, async (site, history, settings) => {
      const last = { settings, fuel: Infinity }
      const host = await hostAfter(site, [...history, last])
      const fresh = await hostAfter(site, [last])
      assert.ok([...fresh.rules].some((rule) => rule.includes(`${settings.port}/tcp`)))
      for (const rule of fresh.rules) assert.ok(host.rules.has(rule), `lacks ${rule}`)
      const present = `${Object.values(settings)} ${settings.encrypt === 'off' ? '' : 7873}`
      for (const value of [...host.rules]
        .join()
        .match(/\b(78\d\d|479\d|starling\d|10\.[\d./]+)/g) ?? [])
        assert.ok(present.includes(value), `keeps ${value}`)
      assert.deepEqual(await host.run(settings), [], 'a repeat changes nothing')
    }),
    runs,
  ))

test('a dry run changes nothing, and prints the steps of the real run', () =>
  fc.assert(
    fc.asyncProperty(
      anySite,
      anyHistory,
      fc.option(anySettings),
      async (site, history, settings) => {
        const host = await hostAfter(site, history)
        const before = [[...host.rules], host.journalText]
        const planned = await host.run(settings ?? undefined, { flags: ['--json', '--dry-run'] })
        assert.deepEqual([[...host.rules], host.journalText], before)
        assert.deepEqual(await host.run(settings ?? undefined), planned)
      },
    ),
    runs,
  ))
