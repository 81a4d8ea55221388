/**
 * Runs cyclonus.ts on each combination of a direction, a kind of peer and a kind of port, with the reference
 * evaluator's verdicts. Cyclonus is in no package that we can install, so CYCLONUS_STEPS may name a file of its steps.
 */

import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import type {
  NetworkPolicyPeer,
  NetworkPolicyPort,
  NetworkPolicySpec,
} from 'kubernetes-types/networking/v1.d.ts'
import { runAllowingFailure } from '../../../../simulations/lab/programs.ts'
import type { CyclonusStep } from '../cyclonus.ts'
import { isAllowedBySpec } from '../reference-evaluator.ts'

const directory = mkdtempSync(join(tmpdir(), 'starling-steps-'))
after(() => rmSync(directory, { recursive: true }))

const namespaces = { shop: { team: 'sales' }, blog: { team: 'press' } }
const targets = (['tcp', 'udp'] as const).flatMap((protocol) =>
  [80, 81].map((port) => ({
    protocol,
    port,
    key: `${protocol.toUpperCase()}/${port}`,
    name: `${protocol}-${port}`,
  })),
)
const pods = ['shop/db', 'shop/web', 'shop/api', 'blog/db', 'blog/web'].map((name, at) => ({
  name,
  labels: { app: name.replace(/.*\//, '') },
  ip: `192.168.5.${at + 1}`,
}))

const podSelector = { matchLabels: { app: 'web' } }
const namespaceSelector = { matchLabels: { team: 'press' } }
const peerLists: NetworkPolicyPeer[][] = [
  [],
  [{ podSelector: {} }],
  [{ podSelector }],
  [{ podSelector: { matchExpressions: [{ key: 'app', operator: 'NotIn', values: ['web'] }] } }],
  [{ namespaceSelector }],
  [{ namespaceSelector: {}, podSelector }],
  [{ namespaceSelector, podSelector }],
  [{ namespaceSelector }, { podSelector }],
  [{ ipBlock: { cidr: '192.168.5.0/30' } }],
  [{ ipBlock: { cidr: '192.168.0.0/16', except: ['192.168.5.2/31'] } }, { podSelector }],
]
const portLists: NetworkPolicyPort[][] = [
  [],
  [{ port: 80 }],
  [{ protocol: 'UDP' }],
  [{ protocol: 'UDP', port: 'udp-81' }],
  [{ protocol: 'TCP', port: 'udp-81' }],
  [{ port: 81, endPort: 90 }],
]
const steps = peerLists.flatMap((peers) =>
  portLists.flatMap((ports) => [
    stepWith({ policyTypes: ['Ingress'], ingress: [{ from: peers, ports }] }),
    stepWith({ policyTypes: ['Egress'], egress: [{ to: peers, ports }] }),
  ]),
)

for (const file of [save('combinations', steps), process.env.CYCLONUS_STEPS ?? []].flat())
  test(`the compiler and real packets agree with ${file}`, async (t) => {
    const { exitCode, stdout, stderr } = await check(file)
    assert.equal(exitCode, 0, stdout + stderr)
    t.diagnostic(stdout)
  })

test('both notice a wrong verdict', async () => {
  const wrong = { ...stepWith({ policyTypes: ['Ingress'] }), policies: [] }
  const { exitCode, stdout } = await check(save('wrong', [wrong]))
  assert.deepEqual([exitCode, stdout.match(/0 of 1 steps agree/g)?.length], [1, 2])
})

function stepWith(rules: Omit<NetworkPolicySpec, 'podSelector'>): CyclonusStep {
  const spec = { podSelector: { matchLabels: { app: 'db' } }, ...rules }
  const policies = [{ metadata: { namespace: 'shop', name: 'db' }, spec }]
  const ports = targets.map(({ name, protocol, port }) => ({
    name,
    protocol: protocol.toUpperCase(),
    containerPort: port,
  }))
  const placed = pods.map((pod) => ({ ...pod, ports, addresses: [pod.ip], node: 0 as const }))
  const state = { namespaces, policies, pods: placed }
  const verdicts = targets.map(({ key, protocol, port }) => [
    key,
    pods.map(({ ip: from }) =>
      pods
        .map(({ ip: to }) => (isAllowedBySpec(state, { from, to, protocol, port }) ? '.' : 'X'))
        .join(''),
    ),
  ])
  const portNames = Object.fromEntries(targets.map(({ key, name }) => [key, name]))
  return {
    ...state,
    pods,
    portNames,
    case: JSON.stringify(rules),
    expected: Object.fromEntries(verdicts),
  }
}

function save(name: string, all: readonly CyclonusStep[]): string {
  const file = join(directory, name)
  writeFileSync(file, all.map((step) => JSON.stringify(step)).join('\n'))
  return file
}

function check(file: string) {
  const script = join(import.meta.dirname, '../cyclonus.ts')
  return runAllowingFailure([process.execPath, script, file], { timeoutMs: 15 * 60_000 })
}
