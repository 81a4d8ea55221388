/** Tests how the rules grow with peers, ports and Pods, and what happens beyond the limit. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NetworkPolicy, NetworkPolicyPeer } from 'kubernetes-types/networking/v1.d.ts'
import { flattenTableParts } from '../../../../../src/core/kernel/tables/parts.ts'
import { buildPolicyTable } from '../../../../../src/features/policy/core/rules/connection-rules.ts'
import { PolicyCompilerFixture, type TestPod } from '../../compiler-fixture.ts'
import { integersBelow, manyIpBlocks, manyPorts } from '../../large-policies.ts'

const selectors = (count: number): NetworkPolicyPeer[] =>
  integersBelow(count).map((at) => ({ podSelector: { matchLabels: { app: `caller${at}` } } }))

const policyOf = (
  name: string,
  from: NetworkPolicyPeer[],
  portCount: number,
  matchLabels = {},
): NetworkPolicy => ({
  metadata: { namespace: 'x', name },
  spec: { podSelector: { matchLabels }, ingress: [{ from, ports: manyPorts(portCount) }] },
})

function compiled(
  podCount: number,
  policies: readonly NetworkPolicy[],
  portOf = (_: number) => 80,
): PolicyCompilerFixture {
  const pods = integersBelow(podCount).map(
    (at): TestPod => ({
      name: `x/p${at}`,
      labels: { app: `p${at}` },
      addresses: [`192.168.0.${at + 2}`],
      ports: [{ name: 'http', containerPort: portOf(at) }],
      node: 0,
    }),
  )
  const compiler = new PolicyCompilerFixture(0)
  compiler.applyState({ namespaces: { x: {} }, pods, policies })
  return compiler
}

/** Counts rules and elements. */
function sizeOf(podCount: number, policies: readonly NetworkPolicy[]): number {
  const { sets, chains } = flattenTableParts(
    buildPolicyTable(compiled(podCount, policies).ruleInputs(() => undefined)),
  )
  return [...sets.map(({ elements }) => elements), ...chains.map(({ rules }) => rules)].flat()
    .length
}

const cases = {
  'one policy with many networks and ports': [5_020, [policyOf('a', manyIpBlocks(5_000), 20)]],
  // A selector takes a rule for each family that has containers.
  'one policy with many selectors and ports': [520, [policyOf('a', selectors(500), 20)]],
  'many policies': [
    300,
    integersBelow(300).map((at) => policyOf(`a${at}`, manyIpBlocks(1, at), 1)),
  ],
} as const

for (const [name, [entries, policies]] of Object.entries(cases)) {
  test(`${name}: the rules grow with their sum, and not with the Pods that share them`, () => {
    // Each Pod has a policy of its own too, so that no two have the same rules.
    const own = integersBelow(30).map((at) =>
      policyOf(`own${at}`, manyIpBlocks(1, 10_000 + at), 1, { app: `p${at}` }),
    )
    const added = sizeOf(30, [...policies, ...own]) - sizeOf(30, own)
    assert.ok(added <= entries + 2 * 30, `${added} rules and elements`)
  })
}

for (const [limit, peers] of Object.entries({
  '50000 networks and ports': manyIpBlocks(50_001),
  '5000 rules, selectors and named ports': selectors(5_000),
})) {
  test(`a policy with more than ${limit} closes its Pods, and leaves the others alone`, () => {
    const large = policyOf('large', [...manyIpBlocks(1), ...peers], 1, { app: 'p0' })
    const compiler = compiled(3, [large, policyOf('small', manyIpBlocks(2), 1, { app: 'p1' })])
    const verdicts = [2, 3, 4].map((last) =>
      compiler.allowsConnection({
        from: '11.0.0.1',
        to: `192.168.0.${last}`,
        protocol: 'tcp',
        port: 80,
      }),
    )
    assert.deepEqual(verdicts, [false, true, true])
    assert.deepEqual(compiler.source.problems(), [
      { code: 'policy-too-large', policy: 'x/large', limit },
    ])
  })
}

test('policies that are too large only together lose the largest', () => {
  const policies = [20_000, 20_001, 19_999].map((count, at) =>
    policyOf(`a${at}`, manyIpBlocks(count), 1),
  )
  assert.deepEqual(compiled(1, policies).source.problems(), [
    { code: 'policy-too-large', policy: 'x/a1', limit: '50000 networks and ports' },
  ])
})

test('a policy gives way while its selectors match too many Pods, and those that share them count once', () => {
  const compiler = new PolicyCompilerFixture(0)
  const callers = 101
  const everybody = integersBelow(callers).map((at) => ({
    podSelector: { matchExpressions: [{ key: `no${at}`, operator: 'DoesNotExist' }] },
  }))
  const policies = [
    policyOf('wide', everybody, 1),
    ...integersBelow(200).map((at) => policyOf(`a${at}`, everybody.slice(0, 1), 1)),
  ]
  const problemsAmong = (count: number) => {
    const pods = integersBelow(count).map(
      (at): TestPod => ({
        name: `x/p${at}`,
        labels: {},
        addresses: [`192.168.${at >> 8}.${at & 255}`],
        ports: [],
        node: at === 0 ? 0 : 1,
      }),
    )
    compiler.applyState({ namespaces: { x: {} }, pods, policies })
    return compiler.source.problems()
  }
  assert.deepEqual([2_400, 2_500, 2_400].map(problemsAmong), [
    [],
    [{ code: 'policy-too-large', policy: 'x/wide', limit: '250000 selected addresses' }],
    [],
  ])
})

test('a rule with a named port counts once for each number that Pods give the name', () => {
  const ingress = manyIpBlocks(200).map((peer) => ({ from: [peer], ports: [{ port: 'http' }] }))
  const policies = [
    { metadata: { namespace: 'x', name: 'named' }, spec: { podSelector: {}, ingress } },
  ]
  const problemsWith = (portOf: (at: number) => number) =>
    compiled(30, policies, portOf).source.problems().length
  assert.deepEqual([problemsWith(() => 80), problemsWith((at) => 80 + at)], [0, 1])
})
