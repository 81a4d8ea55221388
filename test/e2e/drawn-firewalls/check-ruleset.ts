/** Checks the promise of docs/reference/firewall.md for one ruleset. The kernel supplies all expected verdicts. */

import assert from 'node:assert/strict'
import { entryAddressOf } from '../../../src/core/ip/pool.ts'
import { containsAddress, type Prefix } from '../../../src/core/ip/prefix.ts'
import type { Packet } from '../../../src/core/paths/explain/lookup.ts'
import {
  type AgentReport,
  needsOf,
  openFirewall,
  runAgent,
  startExplaining,
  usualRules,
} from './agent.ts'
import {
  allCalls,
  calls,
  expect,
  expectSame,
  isOpenToOthers,
  measureCalls,
  nameOf,
  type Outcomes,
} from './calls.ts'
import type { HostFirewall } from './host-firewall.ts'
import {
  addressOf,
  type Call,
  inBothFamilies,
  type Machine,
  machines,
  type Network,
  sh,
} from './network.ts'
import { isBlanket, type Ruleset, withoutBlankets } from './rulesets.ts'

/** The kernel's verdicts without starling's rules. */
interface References {
  readonly ruleset: Ruleset
  readonly allowFrom: readonly Prefix[] | undefined
  /** With the rules of the operator alone. */
  readonly operator: Outcomes
  /** With the rules of the operator and of Docker. */
  readonly before: Outcomes
  /** The same without blanket refusals. */
  readonly named: Outcomes
}

export async function checkRuleset(
  drawn: Ruleset,
  host: HostFirewall,
  network: Network,
): Promise<void> {
  const hasDockerUser = drawn.docker && drawn.docker !== 'nftables'
  const ruleset = hasDockerUser ? drawn : { ...drawn, dockerUser: [] }
  const measure = () => measureCalls(network)
  const measureWith = (each: Ruleset) => {
    host.load(each)
    return measure()
  }
  const allowFrom = ruleset.allowFrom && inBothFamilies(...ruleset.allowFrom)
  const named = await measureWith(withoutBlankets(ruleset))
  const operator = await measureWith({ ...ruleset, docker: undefined })
  const before = ruleset.docker ? await measureWith(ruleset) : operator
  const references = { ruleset, allowFrom, operator, before, named }
  const canBeSaved =
    !ruleset.firewall.endsWith('firewalld') && sh(`${checkSaved} || echo fails`) === ''
  // The agent notes at boot that the policy of FORWARD was there before Docker.
  sh(`sysctl -qw net.ipv4.conf.lo.tag=${hasDockerUser ? 8333 : 0}`)

  const desired = { ...usualRules, allowFrom }
  const undo = await openFirewall(needsOf(desired), { hasDocker: Boolean(ruleset.docker) })
  const report = await runAgent(desired)
  const running = await measure()
  checkClosed('with starling', running, references)
  checkOpen(running, references, report)
  await checkExplanations(running, ruleset, report)
  const saved = sh('nft list ruleset')

  host.reload(ruleset)
  // A reload that deletes our table ends `allowFrom`, and leaves the operator's rules.
  checkStrangers('after a reload without an agent', await measure(), references)
  if (/tables/.test(ruleset.firewall)) host.load(ruleset)
  await runAgent(desired)
  expectSame('after a reload', allCalls, await measure(), running)

  await runAgent(undefined)
  sh(undo)
  expectSame('after down', allCalls, await measure(), before)
  assert.doesNotMatch(sh('nft list ruleset'), /STARLING|starling-/)

  if (!canBeSaved || ruleset.firewall === 'iptables-legacy') return
  sh('nft -f -', `flush ruleset\n${saved}`)
  expectSame('with the saved ruleset', allCalls, await measure(), running)
  const { namedRules } = await runAgent(desired)
  const booted = await measure()
  checkClosed('with an agent on the saved ruleset', booted, references)
  if (namedRules.length === 0)
    expect(
      'the cluster passes on the saved ruleset',
      calls.cluster,
      (call) => booted(call).isAnswered,
    )
}

const checkSaved = '{ echo flush ruleset; nft list ruleset; } | nft --check -f -'

const isListed = ({ client, family }: Call, { allowFrom = [] }: References): boolean =>
  allowFrom.some((each) => containsAddress(each, addressOf(client, family)))

function checkStrangers(when: string, now: Outcomes, references: References): void {
  const { ruleset, operator, before } = references
  // A reload of iptables also deletes DOCKER-USER, and beside firewalld an accept rule in it admits a machine.
  const hasOwnSay =
    Boolean(ruleset.dockerUser?.length) &&
    when.includes('reload') &&
    /tables/.test(ruleset.firewall)
  if (hasOwnSay) return
  const acceptsInDockerUser =
    ruleset.firewall.endsWith('firewalld') &&
    ruleset.dockerUser?.some(({ verdict }) => verdict === 'accept')
  const unlisted = [...calls.inbound, ...calls.toService, ...calls.transit].filter(
    (call) => !isListed(call, references),
  )
  expect(`${when}, what the operator drops stays dropped`, unlisted, (call) => {
    const direct: Call = call.server === 'service' ? { ...call, server: 'container' } : call
    return (
      !now(call).arrives ||
      operator(direct).arrives ||
      (acceptsInDockerUser === true && before(call).arrives)
    )
  })
}

function checkClosed(when: string, now: Outcomes, references: References): void {
  const { ruleset, allowFrom, before, named } = references
  checkStrangers(when, now, references)
  const unlisted = (all: readonly Call[]) => all.filter((call) => !isListed(call, references))
  if (allowFrom)
    expect(
      `${when}, only listed machines get in`,
      unlisted([...calls.inbound, ...calls.toService, ...calls.transit]),
      (call) => !now(call).arrives,
    )
  expect(
    `${when}, a rule that names something keeps its effect`,
    [...calls.outbound, ...unlisted(calls.published)],
    (call) => !now(call).arrives || named(call).arrives,
  )
  expect(
    `${when}, containers get no further than the host or the default network`,
    calls.outbound,
    (call) => !now(call).arrives || before(call).arrives || isOpenToOthers(call, before),
  )
  if (ruleset.dockerUser?.length && ruleset.firewall.startsWith('iptables'))
    expect(
      `${when}, DOCKER-USER limits published ports`,
      unlisted(calls.published),
      (call) => !now(call).arrives || before(call).arrives,
    )
  if (ruleset.docker)
    expect(`${when}, Docker's networks stay apart`, calls.dockers, (call) => !now(call).arrives)
  expectSame(
    `${when}, other packets`,
    [
      ...calls.unrelated,
      ...calls.ofHost,
      ...calls.ofBystander,
      ...(allowFrom ? [] : calls.transit),
    ],
    now,
    before,
  )
}

function checkOpen(now: Outcomes, references: References, { namedRules }: AgentReport): void {
  const { ruleset, allowFrom, operator, before, named } = references
  const { firewall, docker, rules, dockerUser = [] } = ruleset
  // Only DOCKER-USER, and a chain of nftables that lets most packets pass, may filter the cluster.
  const mayFilter =
    dockerUser.length > 0 ||
    (firewall === 'nftables' && ruleset.refusal === 'none') ||
    firewall === 'firewalld'
  const mustPass = !mayFilter || namedRules.length === 0
  if (mustPass)
    expect(
      'the cluster passes with its own addresses',
      calls.cluster,
      (call) =>
        now(call).isAnswered && now(call).arrivedFrom === addressOf(call.client, call.family).text,
    )
  if (![...rules, ...dockerUser].some(isBlanket))
    expect(
      'a blanket refusal is passed',
      [...calls.outbound.filter((call) => isOpenToOthers(call, before)), ...calls.published],
      (call) =>
        (now(call).arrives || !named(call).arrives) &&
        (now(call).isAnswered || !named(call).isAnswered),
    )
  // Beside Docker, firewalld's policies for single ports cannot admit anybody, because Docker's policy admits all.
  if (!allowFrom && !(docker && firewall.endsWith('firewalld')))
    expect(
      'what the operator admits gets in',
      calls.inbound,
      (call) => now(call).isAnswered || !operator(call).isAnswered,
    )
  const listed = (all: readonly Call[]) => all.filter((call) => isListed(call, references))
  const entryAddresses = usualRules.subnets.map((subnet) => entryAddressOf(subnet).text)
  expect('listed machines enter by the entry address', listed(calls.transit), (call) =>
    [undefined, ...entryAddresses].includes(now(call).arrivedFrom),
  )
  if (mustPass)
    expect(
      'listed machines get in',
      listed([...calls.inbound, ...calls.toService, ...calls.transit]),
      (call) => now(call).isAnswered,
    )
}

async function checkExplanations(
  now: Outcomes,
  ruleset: Ruleset,
  report: AgentReport,
): Promise<void> {
  const explain = await startExplaining(report)
  // The evaluator reads no ipset, no mark of the operator, and not the routing table, which firewalld consults.
  const hasIpset = /Set"/.test(
    JSON.stringify([ruleset.dockerUser, ruleset.firewall.startsWith('ip') && ruleset.rules]),
  )
  const hasMark = JSON.stringify(ruleset).includes('"mark"')
  for (const call of [
    ...calls.cluster,
    ...calls.inbound,
    ...calls.outbound,
    ...calls.dockers,
    ...calls.unrelated,
  ]) {
    const { client, server, family, protocol, port } = call
    const between = (from: Machine, to: Machine) => ({
      family,
      protocol,
      from: addressOf(from, family),
      to: addressOf(to, family),
      iif: machines[from][1],
      oif: machines[to][1],
    })
    const check = (packet: Packet, passes: boolean) => {
      const { verdict, by } = explain(packet)
      if (verdict === 'unknown' && (hasIpset || hasMark || by.includes(' fib '))) return
      assert.equal(
        verdict,
        passes ? 'pass' : 'drop',
        `explain says ${verdict} for ${nameOf(call)}: ${by}`,
      )
      if (!passes && calls.cluster.includes(call))
        assert.ok(
          report.namedRules.includes(by),
          `status does not name ${by}, but ${report.namedRules}`,
        )
    }
    const { arrives, isAnswered } = now(call)
    check({ ...between(client, server), isReply: false, port, sourcePort: 'ephemeral' }, arrives)
    if (arrives)
      check(
        { ...between(server, client), isReply: true, port: 'ephemeral', sourcePort: port },
        isAnswered,
      )
  }
}
