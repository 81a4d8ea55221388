/**
 * `node test/features/policy/cyclonus.ts FILE [--no-packets]` checks the NetworkPolicy compiler, and the resulting
 * kernel rules, against expected results.
 */

import { readFile } from 'node:fs/promises'
import { parseArgs } from 'node:util'
import type { ContainerPort } from 'kubernetes-types/core/v1.d.ts'
import { withLab } from '../../e2e/lab.ts'
import {
  type ConnectionAttempt,
  type KubernetesClusterState,
  type Labels,
  PolicyCompilerFixture,
} from './compiler-fixture.ts'
import { type PodPlacement, PolicyTestbed } from './testbed.ts'

/**
 * One JSON line of the input file. It describes a test step from Cyclonus, a NetworkPolicy test generator. Pod names
 * have the form NAMESPACE/NAME.
 */
export interface CyclonusStep extends Pick<KubernetesClusterState, 'namespaces'> {
  readonly policies: KubernetesClusterState['policies'] | null
  readonly case: string
  readonly pods: readonly { readonly name: string; readonly labels: Labels; readonly ip: string }[]
  /** The named ports of all Pods, such as `{"TCP/80": "http"}`. */
  readonly portNames: Readonly<Record<string, string>>
  /**
   * The expected connectivity for each port: one string per client Pod, with one character per server Pod. `.` is
   * allowed and `X` is blocked.
   */
  readonly expected: Readonly<Record<string, readonly string[]>>
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  allowNegative: true,
  options: { packets: { type: 'boolean', default: true } },
})
const lines = await readSteps(positionals[0])
const addresses = [...new Set(lines.flatMap(({ pods }) => pods.map(({ ip }) => ip)))]
const placements = addresses.map(
  (ip, slot): PodPlacement => ({ addresses: [ip], node: slot % 2 ? 1 : 0 }),
)

const nodes = [new PolicyCompilerFixture(0), new PolicyCompilerFixture(1)]
await checkAllSteps('the compiler', probesOf, async (state, probes) => {
  for (const compiler of nodes) compiler.applyState(state)
  return probes.filter(
    (probe) => nodes.every((compiler) => compiler.allowsConnection(probe)) !== probe.isExpected,
  )
})
if (values.packets) {
  await withLab('cyclonus', async (lab) => {
    const testbed = await PolicyTestbed.build(lab, placements)
    const sendable = (line: CyclonusStep) =>
      probesOf(line).filter(({ protocol }) => protocol !== 'sctp')
    await checkAllSteps('TCP and UDP on two hosts', sendable, async (state, probes) => {
      await testbed.applyState(state)
      return testbed.findMismatches(probes)
    })
  })
}

async function readSteps(path = ''): Promise<CyclonusStep[]> {
  try {
    return (await readFile(path, 'utf8'))
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line))
  } catch (thrown) {
    console.error(
      `cannot read the steps (${thrown}): node test/features/policy/cyclonus.ts FILE [--no-packets]`,
    )
    process.exit(2)
  }
}

async function checkAllSteps(
  what: string,
  selectProbes: typeof probesOf,
  findMismatches: (
    state: KubernetesClusterState,
    probes: ReturnType<typeof probesOf>,
  ) => Promise<readonly ConnectionAttempt[]>,
): Promise<void> {
  let agreeing = 0
  let verdicts = 0
  for (const [at, line] of lines.entries()) {
    const probes = selectProbes(line)
    const wrong = await findMismatches(clusterStateOf(line), probes)
    verdicts += probes.length
    if (wrong.length === 0) agreeing += 1
    else
      console.log(
        `step ${at + 1}, ${line.case}: ${wrong.length} differ, such as ${JSON.stringify(wrong[0])}`,
      )
  }
  console.log(`${what}: ${agreeing} of ${lines.length} steps agree, with ${verdicts} verdicts`)
  if (agreeing < lines.length) process.exitCode = 1
}

function clusterStateOf({
  namespaces,
  policies,
  pods,
  portNames,
}: CyclonusStep): KubernetesClusterState {
  const ports = Object.entries(portNames).map(([target, name]): ContainerPort => {
    const [protocol = '', number] = target.split('/')
    return { name, protocol, containerPort: Number(number) }
  })
  const placed = pods.map((pod) => ({
    ...pod,
    ports,
    ...(placements[addresses.indexOf(pod.ip)] as PodPlacement),
  }))
  return { namespaces, policies: policies ?? [], pods: placed }
}

function probesOf({
  pods,
  expected,
}: CyclonusStep): (ConnectionAttempt & { readonly isExpected: boolean })[] {
  return Object.entries(expected).flatMap(([target, rows]) => {
    const [protocol, port] = target.toLowerCase().split('/') as [
      ConnectionAttempt['protocol'],
      string,
    ]
    return pods.flatMap(({ ip: from }, row) =>
      pods.flatMap(({ ip: to }, column) =>
        row === column
          ? []
          : { from, to, protocol, port: Number(port), isExpected: rows[row]?.[column] === '.' },
      ),
    )
  })
}
