/** Runs attacks in a lab with honest hosts and one attacker, and checks that the honest hosts are unharmed. */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { overlaps } from '../../src/core/ip/prefix.ts'
import { createJoinToken, formatJoinToken, formatOperatorKey } from '../../src/wire/credential.ts'
import { keyPairFromSeed } from '../../src/wire/signature.ts'
import type { LabHost, LogLine } from '../lab/host.ts'
import { type IpRouteEntry, ip } from '../lab/iproute.ts'
import { Lab } from '../lab/lab.ts'
import { poll } from '../lab/poll.ts'
import { readProcessMetric, residentBytes } from '../lab/processes.ts'
import { run } from '../lab/programs.ts'
import { RouteMonitor } from '../lab/route-monitor.ts'
import { parsePrefixOrThrow } from '../parse-or-throw.ts'
import { Attacker } from './attacker.ts'
import type { AttackCase, PostAttackObservations } from './cases.ts'

export interface AttackResult {
  /** Describes each failed check. */
  readonly failures: readonly string[]
  /** How long the attack took, or undefined if it exceeded the time limit. */
  readonly attackMs: number | undefined
  /** The resident memory, in MiB, of the agent that grew most. */
  readonly residentMb: { readonly before: number; readonly after: number }
}

/**
 * A decoy address that poses as a third party outside the hosts' LAN. It is routed to the attacker, so that the
 * attacker can count the connections that agents are tricked into making.
 */
const decoyAddress = '203.0.113.9'
const testClusterKey = '5a'.repeat(32)
const port = 7_871
const honestHostCount = 3
const growthMbMax = 80
/** How long to wait after an attack, so that the agents can read everything that the attacker sent. */
const settleMs = 1_000
const tenureMs = 3_000
/** How long the nodes need to resolve a conflict over a subnet. */
const conflictResolutionMs = tenureMs + 2_000
const joinMsMax = 30_000
/**
 * The time limit for joining after an attack. The new host must process everything that the attacker sent, possibly on
 * a busy machine.
 */
const joinAfterAttackMsMax = 90_000

/** Creates the lab, runs the attack cases one after the other, and removes the lab. Returns a result for each case. */
export async function runAttackCases(
  cases: readonly [AttackCase, ...AttackCase[]],
): Promise<AttackResult[]> {
  const lab = new Lab({ name: `starling-hostile-${cases[0].name}`.slice(0, 40) })
  const arena = new AttackRunner(lab, cases)
  try {
    await lab.up()
    return await arena.run()
  } finally {
    arena.killAttacker()
    await lab.down()
  }
}

interface Baseline {
  readonly subnets: ReadonlyMap<LabHost, string>
  readonly residentMb: ReadonlyMap<LabHost, number>
}

class AttackRunner implements PostAttackObservations {
  readonly #lab: Lab
  readonly #cases: readonly AttackCase[]
  #currentCase: AttackCase
  readonly #honestHosts: LabHost[] = []
  #attacker: Attacker | undefined
  readonly #newcomers: LabHost[] = []
  readonly #operator = keyPairFromSeed(randomBytes(32))

  constructor(lab: Lab, cases: readonly [AttackCase, ...AttackCase[]]) {
    this.#lab = lab
    this.#cases = cases
    this.#currentCase = cases[0]
  }

  async run(): Promise<AttackResult[]> {
    const before = await this.#prepare()
    const outcomes: AttackResult[] = []
    for (const one of this.#cases) {
      this.#currentCase = one
      outcomes.push(await this.#runCase(before, one === this.#cases.at(-1)))
      this.killAttacker()
    }
    return outcomes
  }

  /**
   * Runs one attack and checks the cluster afterwards. After the last attack (`isLast`), also checks that a new host
   * can join and, for some attacks, that an agent can restart.
   */
  async #runCase({ subnets }: Pick<Baseline, 'subnets'>, isLast: boolean): Promise<AttackResult> {
    const before = { subnets, residentMb: this.#measureResidentMb() }
    const attackerHost = await this.#addAttackerHost()
    const monitors = await Promise.all(
      this.#honestHosts.map(({ namespace }) => RouteMonitor.start(namespace)),
    )
    const absent = this.#currentCase.stopsLastVictim ? this.#honestHosts.at(-1) : undefined
    await absent?.stopAgent()
    this.#attacker = this.#startAttack(attackerHost)
    const attackMs = await this.#attacker.attackMs
    await sleep(this.#currentCase.needsProtectedClaims ? conflictResolutionMs : settleMs)
    const after = absent?.logLines.length ?? 0
    await absent?.startAgent(this.#agentFlags)
    await absent?.waitForNote('in-sync', { after, timeoutMs: joinMsMax })
    const residentMb = this.#largestMemoryGrowth(before)
    const victims = this.#honestHosts.filter((host) => host !== absent)
    const failures = [
      ...this.#attacker.checkHasReached(this.#currentCase.isPassive ? [] : victims),
      ...this.#checkMemoryGrowth(residentMb),
      ...(isLast || this.#currentCase.checksNewHostJoins
        ? await this.#checkNewHostJoins(before)
        : []),
      ...(await this.#checkSubnetsAndRoutes(before)),
      // Stop the route monitors, and report any route between honest hosts that changed. Do this before the test
      // case's own `check`, which may change routes by making hosts leave.
      ...(await this.#checkNoRouteFlaps(monitors, before)),
      ...((await this.#currentCase.check?.(this)) ?? []),
      ...(isLast && this.#currentCase.defendedBy === 'core'
        ? await this.#checkAgentRestarts(before)
        : []),
    ]
    return { failures, attackMs, residentMb }
  }

  async checkDecoyIsLeftAlone(): Promise<readonly string[]> {
    const isContacted = () => this.#attacker?.isDecoyContacted
    if (isContacted()) return ["an agent has connected to a stranger's address"]
    const connect = ['bash', '-c', `: < /dev/tcp/${decoyAddress}/${port}`]
    await run(['ip', 'netns', 'exec', this.#honestHosts[0]?.namespace ?? '', ...connect])
    return (await poll(isContacted, joinMsMax)) ? [] : ['the decoy reports no connection']
  }

  checkAttackerBanned(): readonly string[] {
    return this.#honestHosts
      .filter(
        ({ logLines }) =>
          !logLines.some(
            ({ code, reason }) => code === 'peer-flooding' && reason === 'forged signatures',
          ),
      )
      .map(({ name }) => `${name} has not banned the attacker`)
  }

  async checkLoneHostDoesNotClaim(): Promise<readonly string[]> {
    const host = await this.#lab.addHost('lone')
    const seed = this.#attacker?.host.address ?? ''
    const key = this.#keyOptions
    await host.startAgent(['--seed', seed, '--join-timeout-ms', '4s', ...key])
    // Wait for the host's decision after `--join-timeout-ms` expires. It logs `join-held` if it keeps waiting for its
    // seed, or `claim-confirmed` if it takes a subnet on its own.
    const decided = ({ code }: LogLine) => code === 'join-held' || code === 'claim-confirmed'
    await host.waitForLogLine('it waits, or claims', decided, { timeoutMs: joinMsMax })
    await sleep(settleMs)
    if (!this.#attacker?.isDecoyContacted) return ['the host has not called its seed']
    const [subnet] = await subnetsOf(host)
    return subnet ? [`a host whose seed is silent took ${subnet} alone`] : []
  }

  async checkHostCanLeave(): Promise<readonly string[]> {
    const host = this.#newcomers.at(-1)
    const { exitCode, stderr } = (await host?.cli('leave', '--force')) ?? {}
    return exitCode === 0 ? [] : [`a host cannot leave: ${stderr}`]
  }

  async checkLeaveAndRejoin(): Promise<readonly string[]> {
    const host = this.#honestHosts.at(-1)
    if (!host) return []
    const { exitCode, stderr } = await host.cli('leave', '--force')
    if (exitCode !== 0) return [`${host.name} cannot leave: ${stderr}`]
    await host.waitForAgentExit()
    const after = host.logLines.length
    await host.startAgent(this.#agentFlags)
    const back = await poll(async () => (await subnetsOf(host)).length > 0, joinMsMax)
    const last = host.logLines.slice(after).at(-1)?.msg ?? ''
    return back ? [] : [`${host.name} does not come back after a leave: ${last}`]
  }

  async checkOutputIsPrintable(): Promise<readonly string[]> {
    const [host] = this.#honestHosts
    const printed = await Promise.all(
      ['peers', 'status', 'claims', 'routes'].map(async (verb) => [verb, await host?.cli(verb)]),
    )
    return printed.flatMap(([verb, result]) => {
      const text = typeof result === 'object' ? result.stdout : ''
      if (text === '') return [`starling ${verb} prints nothing`]
      return /[^\P{C}\n]/u.test(text) ? [`starling ${verb} prints what a terminal obeys`] : []
    })
  }

  async maxTombstoneCount(): Promise<number> {
    const answers = await Promise.all(this.#honestHosts.map((host) => host.callApi('Status')))
    return Math.max(...answers.map(({ tombstones }) => tombstones))
  }

  async maxRouteCount(): Promise<number> {
    const counts = await Promise.all(
      this.#honestHosts.map(async (host) => (await host.routes()).length),
    )
    return Math.max(...counts)
  }

  killAttacker(): void {
    this.#attacker?.kill()
  }

  get #needsProtectedClaims(): boolean {
    return this.#cases.some(({ needsProtectedClaims }) => needsProtectedClaims)
  }

  get #keyOptions(): readonly string[] {
    // Turn discovery off. Otherwise a host that is cut off from its seed could still find the cluster, which would hide
    // the attack's effect.
    return this.#currentCase.key === 'none'
      ? []
      : ['--cluster-key', testClusterKey, '--discover', 'off']
  }

  /** Creates a join token. Each token admits one node. */
  #newJoinToken(): string {
    const grant = { cluster: 'starling', serial: 1, names: '*', notAfterMs: undefined }
    return formatJoinToken(createJoinToken(grant, this.#operator, randomBytes(32)))
  }

  /** The agent flags for joining a cluster that requires certificates. Empty if this case uses no certificates. */
  get #certificateFlags(): readonly string[] {
    if (!this.#currentCase.requiresCertificates) return []
    const operator = formatOperatorKey(this.#operator.publicKey)
    return ['--operator-key', operator, '--join-token', this.#newJoinToken()]
  }

  get #agentFlags(): readonly string[] {
    const tenure = this.#needsProtectedClaims ? ['--tenure-ms', `${tenureMs}`] : []
    return [
      '--seed',
      this.#honestHosts[0]?.address ?? '',
      ...tenure,
      ...this.#keyOptions,
      ...this.#certificateFlags,
    ]
  }

  async #prepare(): Promise<Pick<Baseline, 'subnets'>> {
    for (let index = 0; index < honestHostCount; index += 1) {
      this.#honestHosts.push(await this.#lab.addHost())
    }
    const subnets = new Map<LabHost, string>()
    await Promise.all(
      this.#honestHosts.map(async (host) => {
        await host.startAgent(this.#agentFlags)
        await host.waitForNote('claim-confirmed', { timeoutMs: 60_000 })
        const { claims } = await host.callApi('Status', { wait: true, timeoutMs: 30_000 }, 35_000)
        subnets.set(host, claims[0]?.prefix ?? '')
      }),
    )
    if (this.#needsProtectedClaims) await sleep(tenureMs)
    return { subnets }
  }

  #measureResidentMb(): ReadonlyMap<LabHost, number> {
    return new Map(this.#honestHosts.map((host) => [host, residentMbOf(host)]))
  }

  /** Each attack comes from a new host, because the victims may have banned the address of the last. */
  async #addAttackerHost(): Promise<LabHost> {
    const attacker = await this.#lab.addHost(
      `attacker${this.#cases.indexOf(this.#currentCase) + 1}`,
    )
    await ip(`-n ${attacker.namespace} addr add ${decoyAddress}/32 dev lo`)
    for (const host of this.#honestHosts) {
      await ip(`-n ${host.namespace} route replace ${decoyAddress} via ${attacker.address}`)
    }
    return attacker
  }

  #startAttack(host: LabHost): Attacker {
    return new Attacker(host, {
      attack: this.#currentCase.attack ?? this.#currentCase.name,
      cluster: 'starling',
      port,
      token: this.#currentCase.requiresCertificates && this.#newJoinToken(),
      clusterKey: this.#currentCase.key === 'stolen' ? testClusterKey : undefined,
      addresses: [host.address, decoyAddress],
      victims: this.#honestHosts.map(({ name, address }) => ({ name, address })),
    })
  }

  #largestMemoryGrowth({ residentMb }: Baseline): AttackResult['residentMb'] {
    const grown = this.#honestHosts.map((host) => ({
      before: residentMb.get(host) ?? 0,
      after: residentMbOf(host),
    }))
    grown.sort((a, b) => b.after - b.before - (a.after - a.before))
    return grown[0] ?? { before: 0, after: 0 }
  }

  #checkMemoryGrowth({ before, after }: AttackResult['residentMb']): string[] {
    const limitMb = this.#currentCase.growthMbMax ?? growthMbMax
    return after - before > limitMb ? [`an agent grew from ${before} to ${after} MiB`] : []
  }

  async #checkNewHostJoins({ subnets }: Baseline): Promise<string[]> {
    const host = await this.#lab.addHost(`newcomer${this.#newcomers.length + 1}`)
    this.#newcomers.push(host)
    await host.startAgent(this.#agentFlags)
    const isConfirmed = host
      .waitForNote('claim-confirmed', { timeoutMs: joinAfterAttackMsMax })
      .then(
        () => true,
        () => false,
      )
    if (!(await isConfirmed)) return ['a newcomer gets no subnet']
    // Poll for the new host's subnet, because an agent that is still processing the attack may answer late.
    const subnet = await poll(async () => (await subnetsOf(host))[0], joinAfterAttackMsMax)
    // The new host must not pick a subnet that is in use. It has to learn of all honest hosts before claiming, whatever
    // the attacker has forged.
    if ([...subnets.values()].includes(subnet ?? '')) return [`the newcomer takes ${subnet}`]
    const [first] = this.#honestHosts
    const isRouted = async () =>
      first !== undefined && (await routesByDestination(first)).has(subnet ?? '')
    const routed = await poll(isRouted, joinAfterAttackMsMax)
    return routed ? [] : [`the newcomer's subnet ${subnet} gets no route`]
  }

  /** Checks that the honest hosts' subnets and routes are unchanged. */
  async #checkSubnetsAndRoutes({ subnets }: Baseline): Promise<string[]> {
    const faults: string[] = []
    const check = async (host: LabHost) => {
      const subnet = subnets.get(host) ?? ''
      if (host.agentPid === undefined) faults.push(`the agent of ${host.name} ended`)
      const kept = await poll(async () => (await subnetsOf(host)).includes(subnet), 10_000)
      if (!kept) faults.push(`${host.name} lost ${subnet}`)
      const routes = await routesByDestination(host)
      for (const [other, theirs] of subnets) {
        if (other === host) continue
        const gateway = routes.get(theirs)?.gateway
        if (gateway !== other.address) {
          faults.push(`${host.name} reaches ${theirs} of ${other.name} by ${gateway ?? 'nothing'}`)
        }
      }
      for (const prefix of routes.keys()) {
        const within = [...subnets.values()].find((held) => isStrictlyInside(prefix, held))
        if (within) faults.push(`${host.name} has a route to ${prefix}, a part of ${within}`)
      }
    }
    await Promise.all(this.#honestHosts.map(check))
    return faults
  }

  /** Finds routes between honest hosts that were removed or changed, even briefly. */
  async #checkNoRouteFlaps(
    monitors: readonly RouteMonitor[],
    { subnets }: Baseline,
  ): Promise<string[]> {
    // Ignore routes to the host that was stopped during the attack. Any member may evict a stopped host, so those
    // routes may disappear until it returns.
    const present = this.#currentCase.stopsLastVictim
      ? this.#honestHosts.slice(0, -1)
      : this.#honestHosts
    const held = new Set(present.map((host) => subnets.get(host)))
    const lines = (await Promise.all(monitors.map((monitor) => monitor.stop()))).flat()
    const touched = lines.filter((line) => line.split(' ').some((word) => held.has(word)))
    return touched.length > 0
      ? [`routes between hosts changed: ${touched.slice(0, 3).join('; ')}`]
      : []
  }

  /** Checks that an agent can still load its stored state after a restart. */
  async #checkAgentRestarts({ subnets }: Baseline): Promise<string[]> {
    const host = this.#honestHosts[1]
    if (!host) return []
    await host.stopAgent()
    const after = host.logLines.length
    await host.startAgent(this.#agentFlags)
    await host.waitForNote('in-sync', { after, timeoutMs: joinMsMax }).catch(() => undefined)
    const subnet = subnets.get(host) ?? ''
    const back = await poll(async () => (await subnetsOf(host)).includes(subnet), joinMsMax)
    if (back) return []
    const last = host.logLines.slice(after).at(-1)?.msg ?? ''
    return [`${host.name} does not come back with ${subnet} after a restart: ${last}`]
  }
}

/** Returns the subnets on which the host has a confirmed claim, or none if its agent does not answer. */
async function subnetsOf(host: LabHost): Promise<string[]> {
  const { claims } = await host.callApi('Claims').catch(() => ({ claims: [] }))
  return claims.filter(({ own, state }) => own && state === 'confirmed').map(({ prefix }) => prefix)
}

async function routesByDestination(host: LabHost): Promise<ReadonlyMap<string, IpRouteEntry>> {
  return new Map((await host.routes()).map((route) => [route.dst, route]))
}

function isStrictlyInside(destination: string, held: string): boolean {
  if (destination === 'default') return false
  const inner = parsePrefixOrThrow(destination.includes('/') ? destination : `${destination}/32`)
  const outer = parsePrefixOrThrow(held)
  return inner.length > outer.length && overlaps(inner, outer)
}

const residentMbOf = ({ agentPid }: LabHost): number =>
  Math.round(readProcessMetric(agentPid, residentBytes) / 2 ** 20)
