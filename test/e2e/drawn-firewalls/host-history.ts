/** Takes this network namespace through the steps of a sequence, with or without starling. */

import assert from 'node:assert/strict'
import type { DesiredForwardRules } from '../../../src/core/kernel/resources.ts'
import { families } from '../../../src/core/kernel/tables/table.ts'
import { type AgentReport, needsOf, openFirewall, type RunningAgent, startAgent } from './agent.ts'
import { addDockerRules, iptablesOf } from './docker-rules.ts'
import type { HostFirewall } from './host-firewall.ts'
import { sh } from './network.ts'
import { MeshVpn, raiseKillSwitch, rewriteBans } from './other-programs.ts'
import type { Ruleset } from './rulesets.ts'
import type { Step } from './sequences.ts'

export class HostHistory implements AsyncDisposable {
  readonly #host: HostFirewall
  readonly #ruleset: Ruleset
  /** Undefined on a host without starling. */
  #desired: DesiredForwardRules | undefined
  #agent: RunningAgent | undefined
  #mesh: MeshVpn | undefined

  constructor(host: HostFirewall, ruleset: Ruleset, desired?: DesiredForwardRules) {
    this.#host = host
    this.#ruleset = ruleset
    this.#desired = desired
  }

  /** Returns what the agent reports once all programs have come to rest, or undefined if no agent runs. */
  async take(step: Step | 'up'): Promise<AgentReport | undefined> {
    await this.#act(step)
    for (let round = 1; ; round += 1) {
      const report = await this.#agent?.settle(this.#desired)
      if (!(await this.#mesh?.react())) return report
      assert.ok(round < 3, 'each repair makes the mesh VPN insert its rule again')
    }
  }

  async #act(step: Step | 'up'): Promise<void> {
    switch (step) {
      case 'up':
      case 'reboot':
        return this.#boot(step)
      case 'reload':
        return this.#host.reload(this.#ruleset)
      case 'flush iptables':
        return this.#host.flushIptables(this.#ruleset)
      case 'flush ruleset':
        return this.#host.flush()
      case 'restart dockerd':
        return this.#startDockerd()
      case 'stop the agent':
        return this.#stopAgent()
      case 'start the agent':
        return this.#startAgent()
      case 'rewrite bans':
        return rewriteBans(this.#ruleset)
      case 'raise a kill switch':
        return raiseKillSwitch()
      case 'start a mesh VPN':
        this.#mesh ??= new MeshVpn()
        return
      default:
        return step satisfies never
    }
  }

  /** Whoever switches forwarding on, Docker or the agent, must set the policy. Without Docker, the host is a router. */
  async #boot(step: 'up' | 'reboot'): Promise<void> {
    const { docker, refusal, allowFrom } = this.#ruleset
    const setsPolicy = docker !== undefined && docker !== 'nftables'
    const isAgentFirst = step === 'reboot' && this.#desired !== undefined
    await this[Symbol.asyncDispose]()
    this.#host.loadWithoutDocker(this.#ruleset)
    // The kernel does not say who has set a policy. In an older cluster, the agent has noted that at the last boot.
    const knowsPolicy = step === 'up' && setsPolicy && refusal === 'policy' && !allowFrom
    sh(`sysctl -qw net.ipv4.conf.lo.tag=${knowsPolicy ? 8333 : 0}`)
    const policy = { switchedOn: isAgentFirst && setsPolicy ? families : [], hasTraffic: true }
    this.#desired &&= { ...this.#desired, policy }
    if (isAgentFirst) {
      this.#startAgent(docker !== undefined)
      await this.#agent?.settle(this.#desired)
    }
    addDockerRules(this.#ruleset)
    for (const v of setsPolicy && !isAgentFirst ? families : [])
      sh(`${iptablesOf(this.#ruleset, v)} -P FORWARD DROP`)
    if (this.#desired) await openFirewall(needsOf(this.#desired), { hasDocker: Boolean(docker) })
    this.#startAgent()
  }

  /** While no agent runs, the drop-in of docker.service runs `starling limit-forwarding`. */
  async #startDockerd(): Promise<void> {
    const runDropIn = async (expectsDocker: boolean) => {
      if (this.#agent || !this.#desired) return
      await using command = startAgent({ expectsDocker })
      await command.settle(this.#desired)
    }
    if (!this.#ruleset.docker && !this.#ruleset.dockerUser?.length) return
    await runDropIn(true)
    addDockerRules(this.#ruleset)
    await runDropIn(false)
  }

  #startAgent(expectsDocker = false): void {
    if (this.#desired) this.#agent ??= startAgent({ expectsDocker })
  }

  async #stopAgent(): Promise<void> {
    await this.#agent?.[Symbol.asyncDispose]()
    this.#agent = undefined
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stopAgent()
    await this.#mesh?.[Symbol.asyncDispose]()
    this.#mesh = undefined
  }
}
