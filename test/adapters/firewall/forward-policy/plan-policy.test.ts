/** Tests when starling changes the policy of FORWARD, and what its pass chain accepts. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { ForwardingChangeByAgent } from '../../../../src/adapters/firewall/forward-policy/forwarding-change.ts'
import {
  type PolicyInputs,
  planPolicy,
  planPolicyRemoval,
} from '../../../../src/adapters/firewall/forward-policy/plan-policy.ts'
import type { PolicyFacts } from '../../../../src/adapters/firewall/forward-policy/policy-facts.ts'
import type { Family } from '../../../../src/core/ip/address.ts'
import { iptablesWith, usualState } from '../plan-inputs.ts'

interface Host extends Partial<PolicyFacts> {
  readonly marker: ForwardingChangeByAgent
  readonly lines: readonly string[]
  readonly family?: Family
  readonly isRouter?: boolean
}

function inputsOf({ marker, lines, family = 4, isRouter, ...facts }: Host): PolicyInputs {
  const variant = iptablesWith(lines, family)
  return {
    name: 'starling',
    variant,
    routerFamilies: isRouter ? [family] : [],
    facts: {
      markers: { 4: marker, 6: marker },
      expectsDocker: false,
      bridge: 'starling0',
      variants: [variant],
      wouldDockerDrop: true,
      dockerBridges: ['docker0'],
      guestBridges: [],
      didGuestsComeFirst: false,
      filteredBridges: [],
      linksWithIpv6: [],
      ...facts,
    },
  }
}

const accepts = ':FORWARD ACCEPT'
const drops = ':FORWARD DROP'
const docker = ':DOCKER -'
const pass = ':STARLING-PASS -'
const ufw = '-A ufw-skip-to-policy-forward -j DROP'
const state = { ...usualState, policy: { switchedOn: [], hasTraffic: true } }
const passRulesOf = (host: Host, wanted = state) =>
  planPolicy(inputsOf(host), wanted).pass?.chains.get('STARLING-PASS') ?? []

describe('the policy', () => {
  const cases: Record<string, readonly [Host, string]> = {
    'waits for Docker': [{ marker: 'switched-on', lines: [accepts] }, ''],
    'drops before Docker starts': [
      { marker: 'switched-on', lines: [accepts], expectsDocker: true },
      'DROP limited pass',
    ],
    'drops beside Docker': [
      { marker: 'switched-on', lines: [accepts, docker] },
      'DROP limited pass',
    ],
    'stays on a router': [
      { marker: 'switched-on', lines: [accepts, docker], isRouter: true },
      'left-alone',
    ],
    'stays if Docker is told to leave it': [
      { marker: 'switched-on', lines: [accepts, docker], wouldDockerDrop: false },
      'left-alone',
    ],
    'of the operator gets no exceptions': [
      { marker: 'switched-on', lines: [drops, docker] },
      'left-alone',
    ],
    'stays if another program has switched forwarding on': [
      { marker: 'none', lines: [accepts, docker] },
      '',
    ],
    'stays once the operator has changed it': [
      { marker: 'limited', lines: [accepts, docker, pass] },
      'pass',
    ],
    'waits for Docker after a flush': [{ marker: 'limited', lines: [accepts] }, ''],
    'drops again once Docker is back': [
      { marker: 'limited', lines: [accepts, docker] },
      'DROP limited pass',
    ],
    'has no exceptions while ufw denies routing': [
      { marker: 'limited', lines: [drops, docker, pass, ufw] },
      '',
    ],
  }
  for (const [name, [host, expected]] of Object.entries(cases))
    it(name, () => {
      const { policy, marker, pass } = planPolicy(inputsOf(host), state)
      assert.equal([policy, marker, pass?.jumps[0] && 'pass'].filter(Boolean).join(' '), expected)
    })
})

describe('the pass chain', () => {
  const host: Host = { marker: 'limited', lines: [drops, docker, pass] }

  it("leaves Docker's bridges to Docker before it lets containers out", () => {
    const rules = passRulesOf(host)
    const at = rules.indexOf('-o docker0 -j RETURN')
    assert.deepEqual(rules.slice(at, at + 2), ['-o docker0 -j RETURN', '-i starling0 -j ACCEPT'])
  })

  it('accepts guests over IPv4 only if they came before Docker', () => {
    const accepted = (more: Partial<Host>) =>
      passRulesOf({ ...host, guestBridges: ['virbr0'], ...more }).includes('-i virbr0 -j ACCEPT')
    assert.equal(accepted({}), false)
    assert.equal(accepted({ didGuestsComeFirst: true }), true)
    assert.equal(accepted({ family: 6 }), true)
  })

  it('goes after a purge', () => {
    const purged = { ...state, policy: { switchedOn: [], hasTraffic: false } }
    assert.deepEqual(passRulesOf(host, purged), [])
  })
})

describe('a removal', () => {
  const lines = [drops, docker, pass]
  const cases: Record<string, readonly [Partial<Host>, string]> = {
    "keeps Docker's own policy": [{}, ''],
    'reopens for guests that came first': [{ didGuestsComeFirst: true }, 'ACCEPT none'],
    'keeps the policy of a firewall that came later': [
      { didGuestsComeFirst: true, lines: [...lines, ufw] },
      '',
    ],
    'keeps the policy for another agent': [
      { family: 6, lines: [...lines, ':STARLING-90-PASS -'] },
      '',
    ],
    'switches IPv6 forwarding off': [{ family: 6 }, 'ACCEPT none off'],
    'leaves IPv6 forwarding on for guests': [
      { family: 6, guestBridges: ['virbr0'], linksWithIpv6: ['virbr0'] },
      'ACCEPT none',
    ],
    "leaves IPv6 as it is for the operator's accept rule": [
      { family: 6, lines: [...lines, '-A FORWARD -i wg0 -j ACCEPT'], linksWithIpv6: ['wg0'] },
      'none',
    ],
  }
  for (const [name, [host, expected]] of Object.entries(cases))
    it(name, () => {
      const plan = planPolicyRemoval(inputsOf({ marker: 'limited', lines, ...host }))
      const changes = [plan.policy, plan.marker, plan.switchesForwardingOff && 'off']
      assert.equal(changes.filter(Boolean).join(' '), expected)
      assert.deepEqual(plan.pass?.jumps, [])
    })
})
