/**
 * Generates random sequences of small Kubernetes cluster states. It uses only a few labels, ports and prefixes, so that
 * rules match often.
 */

import type { NetworkPolicy } from 'kubernetes-types/networking/v1.d.ts'
import { fc } from '../../seed.ts'
import type { ConnectionAttempt, KubernetesClusterState, TestPod } from './compiler-fixture.ts'

export const maxGeneratedPods = 6
export const podAddressesForIndex = (index: number): string[] => [
  `192.168.1.${index + 1}`,
  `fd00:1::${index + 1}`,
]

const arrayUpTo = <T>(arbitrary: fc.Arbitrary<T>, maxLength: number) =>
  fc.array(arbitrary, { maxLength })
const partialRecord = <T extends object>(model: { [Key in keyof T]: fc.Arbitrary<T[Key]> }) =>
  fc.record(model, { requiredKeys: [], noNullPrototype: true }) as fc.Arbitrary<Partial<T>>

const key = fc.constantFrom('app', 'app2')
const value = fc.constantFrom('a', 'ab', '')
const labels = fc.dictionary(key, value, { maxKeys: 2, noNullPrototype: true })
const namespace = fc.constantFrom('x', 'y')
const protocol = fc.constantFrom('TCP', 'TCP', 'UDP', 'SCTP')
const portName = fc.constantFrom('http', 'dns')
const portNumber = fc.constantFrom(80, 81)

const requirement = fc.oneof(
  fc.record({
    key,
    operator: fc.constantFrom('In', 'NotIn'),
    values: fc.array(value, { minLength: 1, maxLength: 2 }),
  }),
  fc.record({ key, operator: fc.constantFrom('Exists', 'DoesNotExist') }),
)
const selector = fc.oneof(
  fc.constant({}),
  fc.record({ matchExpressions: arrayUpTo(requirement, 2) }),
  partialRecord({ matchLabels: labels, matchExpressions: arrayUpTo(requirement, 1) }),
)
const anyIpBlock = (cidrs: readonly string[], inner: readonly string[]) =>
  fc.record({
    ipBlock: fc.record({
      cidr: fc.constantFrom(...cidrs),
      except: arrayUpTo(fc.constantFrom(...inner), 2),
    }),
  })
const peer = fc.oneof(
  fc.record({ podSelector: selector }),
  fc.record({ namespaceSelector: selector }),
  fc.record({ podSelector: selector, namespaceSelector: selector }),
  anyIpBlock(
    ['0.0.0.0/0', '192.168.1.0/29'],
    ['192.168.1.0/30', '192.168.1.2/31', '192.168.1.5/32'],
  ),
  anyIpBlock(['::/0', 'fd00:1::/125'], ['fd00:1::/126', 'fd00:1::2/127', 'fd00:1::5/128']),
)
const port = fc.oneof(
  partialRecord({ protocol, port: fc.oneof(portNumber, portName) }),
  fc.record({ protocol, port: fc.constantFrom(1, 80), endPort: fc.constantFrom(80, 90) }),
)
const spec = fc
  .tuple(
    selector,
    partialRecord({
      ingress: arrayUpTo(partialRecord({ from: arrayUpTo(peer, 2), ports: arrayUpTo(port, 2) }), 2),
      egress: arrayUpTo(partialRecord({ to: arrayUpTo(peer, 2), ports: arrayUpTo(port, 2) }), 2),
      policyTypes: fc.constantFrom<string[]>(['Ingress'], ['Egress'], ['Ingress', 'Egress']),
    }),
  )
  .map(([podSelector, rest]) => ({ podSelector, ...rest }))

const pod = fc.record({
  namespace,
  labels,
  ports: arrayUpTo(fc.record({ name: portName, containerPort: portNumber, protocol }), 3),
})

const anyClusterState: fc.Arbitrary<KubernetesClusterState> = fc
  .record({
    namespaces: fc.record({ x: labels, y: labels }),
    pods: fc.array(fc.option(pod, { freq: 8 }), {
      minLength: maxGeneratedPods,
      maxLength: maxGeneratedPods,
    }),
    policies: fc.array(fc.record({ namespace, spec }), { minLength: 1, maxLength: 4 }),
  })
  .map(({ namespaces, pods, policies }) => ({
    namespaces,
    pods: pods.flatMap((each, slot): TestPod[] =>
      each
        ? [
            {
              ...each,
              name: `${each.namespace}/p${slot}`,
              addresses: podAddressesForIndex(slot),
              node: slot % 2 ? 1 : 0,
            },
          ]
        : [],
    ),
    policies: policies.map(
      (each, at): NetworkPolicy => ({
        metadata: { namespace: each.namespace, name: `p${at}` },
        spec: each.spec,
      }),
    ),
  }))

/**
 * The parts of the Kubernetes state that can change from one generated state to the next. 0 and 1 stand for the Pods
 * on node 0 and node 1.
 */
const changeableParts = ['namespaces', 'policies', 'policies', 0, 1] as const

/**
 * Generates a sequence of cluster states, with only one change per step. Two changes at once could hide a bug: the
 * policy compiler might overlook one change, but recompile anyway because of the other.
 */
export const anySequenceOfClusterStates = (
  length: number,
): fc.Arbitrary<KubernetesClusterState[]> =>
  fc
    .array(fc.tuple(anyClusterState, fc.constantFrom(...changeableParts)), {
      minLength: length,
      maxLength: length,
    })
    .map((steps) => {
      let last: KubernetesClusterState | undefined
      return steps.map(([drawn, part]) => {
        const before = last ?? drawn
        const pods = [
          ...before.pods.filter(({ node }) => node !== part),
          ...drawn.pods.filter(({ node }) => node === part),
        ]
        last = typeof part === 'string' ? { ...before, [part]: drawn[part] } : { ...before, pods }
        return last
      })
    })

/**
 * Returns test connections from every address to every other address of the same IP family. The addresses are those of
 * all Pods, plus `others`.
 */
export function connectionAttemptsBetweenAllPairs(
  { pods }: KubernetesClusterState,
  others: readonly string[] = [],
): ConnectionAttempt[] {
  const all = [...pods.flatMap(({ addresses }) => addresses), ...others]
  return all.flatMap((from) =>
    all
      .filter((to) => to !== from && to.includes(':') === from.includes(':'))
      .flatMap((to) =>
        (['tcp', 'udp', 'sctp'] as const).flatMap((each) =>
          [80, 81].map((number) => ({ from, to, protocol: each, port: number })),
        ),
      ),
  )
}
