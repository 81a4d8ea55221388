/** Compares a host with starling, after each step of a sequence, with the same host without it. */

import { containsAddress } from '../../../src/core/ip/prefix.ts'
import type { DesiredForwardRules } from '../../../src/core/kernel/resources.ts'
import { type AgentReport, usualRules } from './agent.ts'
import { calls, expect, expectSame, isOpenToOthers, measureCalls, type Outcomes } from './calls.ts'
import type { HostFirewall } from './host-firewall.ts'
import { HostHistory } from './host-history.ts'
import { addressOf, type Call, inBothFamilies, type Network } from './network.ts'
import type { Ruleset } from './rulesets.ts'
import type { Sequence, Step } from './sequences.ts'

interface Observation {
  readonly outcomes: Outcomes
  /** Undefined if no agent runs. */
  readonly report: AgentReport | undefined
}

interface Comparison {
  readonly when: string
  readonly ruleset: Ruleset
  readonly now: Outcomes
  /** The same host without starling. */
  readonly without: Outcomes
  /** The same host without Docker too, whose rules for starling's network admit anybody. */
  readonly operator: Outcomes
  readonly isRunning: boolean
  /** The steps since the last boot. */
  readonly sinceBoot: readonly string[]
  /** The steps that neither an agent nor `limit-forwarding` has seen. */
  readonly unseen: readonly Step[]
}

export async function checkSequence(
  sequence: Sequence,
  host: HostFirewall,
  network: Network,
): Promise<void> {
  const { docker, allowFrom } = sequence.ruleset
  const hasDockerUser = docker && docker !== 'nftables'
  const ruleset = hasDockerUser ? sequence.ruleset : { ...sequence.ruleset, dockerUser: [] }
  const steps = ['up', ...sequence.steps] as const
  const observe = async (each: Ruleset, desired?: DesiredForwardRules) => {
    await using history = new HostHistory(host, each, desired)
    const observations: Observation[] = []
    for (const step of steps)
      observations.push({ report: await history.take(step), outcomes: await measureCalls(network) })
    return observations
  }
  const without = await observe(ruleset)
  const operator = docker ? await observe({ ...ruleset, docker: undefined }) : without
  const desired = { ...usualRules, allowFrom: allowFrom && inBothFamilies(...allowFrom) }
  let unseen: Step[] = []
  let named: readonly string[] = []
  for (const [at, { outcomes, report }] of (await observe(ruleset, desired)).entries()) {
    const step = steps[at] as Step
    const isSeen = report !== undefined || (step === 'restart dockerd' && docker !== undefined)
    unseen = isSeen ? [] : [...unseen, step].filter((each) => !harmlessSteps.includes(each))
    named = report?.namedRules ?? named
    const past = steps.slice(0, at + 1)
    const comparison = {
      when: `after step ${at}, ${step}`,
      ruleset,
      now: outcomes,
      without: (without[at] as Observation).outcomes,
      operator: (operator[at] as Observation).outcomes,
      sinceBoot: past.slice(Math.max(0, past.lastIndexOf('reboot'))),
      unseen,
      isRunning: report !== undefined,
    }
    checkStrangers(comparison)
    checkOthers(comparison)
    if (report && named.length === 0)
      expect(
        `${comparison.when}, the cluster passes`,
        calls.cluster,
        (call) => outcomes(call).isAnswered,
      )
  }
}

const harmlessSteps: readonly Step[] = ['stop the agent', 'restart dockerd']

function checkStrangers(comparison: Comparison): void {
  const { when, ruleset, now, without, operator, unseen, sinceBoot } = comparison
  const { allowFrom, firewall, dockerUser = [] } = ruleset
  const listed = inBothFamilies(...(allowFrom ?? []))
  // These are the limits that docs/reference/firewall.md lists for a stopped agent.
  const isTableGone =
    unseen.includes('flush ruleset') || (unseen.includes('reload') && firewall === 'nftables')
  const isMeshAhead = sinceBoot.includes('start a mesh VPN') && !comparison.isRunning
  // A flush also deletes the rules of service addresses, whose stand-ins here stay.
  const unlisted = [...calls.inbound, ...(isTableGone ? [] : calls.toService)]
    .filter(({ client }) => !(isMeshAhead && client === 'laptop'))
    .filter(
      ({ client, family }) =>
        !listed.some((each) => containsAddress(each, addressOf(client, family))),
    )
  if (allowFrom && !isTableGone)
    expect(`${when}, only listed machines get in`, unlisted, (call) => !now(call).arrives)
  if (!allowFrom && unseen.includes('rewrite bans')) return
  const admitsByDockerUser =
    firewall.endsWith('firewalld') && dockerUser.some(({ verdict }) => verdict === 'accept')
  expect(`${when}, what is closed without starling stays closed`, unlisted, (call) => {
    const direct: Call = { ...call, server: 'container' }
    return (
      !now(call).arrives ||
      operator(direct).arrives ||
      without({ ...call, server: 'bystander' }).arrives ||
      (admitsByDockerUser && without(direct).arrives)
    )
  })
}

function checkOthers({ when, now, without, sinceBoot }: Comparison): void {
  expect(
    `${when}, containers get no further than the host or the default network`,
    calls.outbound,
    (call) => !now(call).arrives || without(call).arrives || isOpenToOthers(call, without),
  )
  expectSame(`${when}, the host's own packets`, calls.ofHost, now, without)
  const others = [...calls.unrelated, ...calls.ofBystander]
  expect(
    `${when}, nothing else opens`,
    others,
    (call) => !now(call).arrives || without(call).arrives,
  )
  // Once a flush has reset the policy of FORWARD, starling sets it again, and Docker would not.
  const isPolicyReset =
    sinceBoot[0] === 'reboot' && sinceBoot.some((step) => /flush|reload/.test(step))
  if (!isPolicyReset) expectSame(`${when}, other packets`, others, now, without)
}
