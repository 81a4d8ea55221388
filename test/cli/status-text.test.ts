/** Tests the output of `starling status`: it fits one screen, names the cause, and links consequences to it. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { toStatusResponse } from '../../src/api/status-response.ts'
import { formatStatus } from '../../src/cli/status-text.ts'
import type { Problem } from '../../src/core/vocabulary/note.ts'
import type { AgentView } from '../../src/core/vocabulary/view.ts'
import { messageCatalogue } from '../all-features.ts'
import { healthyView, nodeC, stubFindMissingPrivileges, viewWithProblems } from './fake-agent.ts'

const linesOf = async (view: AgentView) =>
  formatStatus(
    {
      ...toStatusResponse(view, 60_000, new Map([[1, 'eth0']]), messageCatalogue.describe),
      inabilities: await stubFindMissingPrivileges(),
    },
    [],
  )
const textOf = async (view: AgentView) => (await linesOf(view)).join('\n')

describe('the status of', () => {
  test('a healthy node has at most 24 lines, and says how nodes are admitted', async () => {
    const lines = await linesOf(healthyView())
    assert.ok(lines.length <= 24)
    assert.ok(
      lines.some((line) =>
        /^admission +by the cluster key; discovery on eth0 hears [0-9]+ agents?$/.test(line),
      ),
    )
    assert.ok(!lines.some((line) => line.startsWith('versions')))
  })

  test('an open cluster says so, whoever can reach it', async () => {
    const text = await textOf({ ...healthyView(), admission: 'open' })
    assert.match(text, /^OK /)
    assert.match(text, /^admission +open: whoever connects may join/m)
  })

  test('a node that disagrees names at most three others, and marks the unknown', async () => {
    const view = viewWithProblems()
    const [self, b] = view.nodes
    assert.ok(self && b)
    const other = (name: string, digestEqual: boolean | undefined) => ({
      ...b,
      connected: true,
      digestEqual,
      record: { ...b.record, name },
    })
    const nodes = [self, other('x', false), other('y', undefined), other('z', false)]
    const expected =
      /the records of x, z differ, those of y have not been compared yet, 1 more may differ, too/
    const text = await textOf({ ...view, nodes: [...nodes, other('w', undefined)] })
    assert.match(text.replace(/\n +/g, ' '), expected)
    assert.doesNotMatch(await textOf({ ...view, nodes }), /more nodes/)
  })

  test('a kernel that differs shows at most five routes, wanted beside actual', async () => {
    const text = await textOf(viewWithProblems())
    assert.match(
      text,
      /^ {2}route {4}172\.16\.8\.0\/22: wanted via 10\.0\.1\.72 dev eth0, the kernel has nothing$/m,
    )
    assert.match(text, /^ {2}route {4}10\.9\.0\.0\/16: .*, the kernel has dev eth0 \(not ours\)$/m)
    assert.match(
      text,
      /^ {2}route {4}172\.16\.20\.0\/22: wanted nothing, the kernel has unreachable$/m,
    )
    assert.equal(text.match(/^ {2}route /gm)?.length, 5)
  })

  test('a cluster of several versions counts them', async () => {
    const { nodes, ...view } = healthyView()
    const mixed = nodes.map((node) =>
      node.record.origin === nodeC
        ? { ...node, record: { ...node.record, software: '0.2.0' } }
        : node,
    )
    assert.match(await textOf({ ...view, nodes: mixed }), /^versions +0\.1\.0 on 2, 0\.2\.0 on 1$/m)
  })

  test('a node without an uplink shows the consequences below it, and how to mend only the root', async () => {
    const problems: Problem[] = [
      { code: 'joined-alone', waitedMs: 30_000 },
      { code: 'seed-unreachable', subject: '10.0.1.99', reason: 'no route' },
      { code: 'uplink-missing', lack: { type: 'none' } },
      { code: 'subnet-exhausted', prefix: '172.16.0.0/22' },
    ]
    const lines = await linesOf({ ...healthyView(), problems })
    const at = (code: string) => lines.findIndex((line) => line.includes(`[${code}]`))
    assert.match(lines[at('uplink-missing')] ?? '', /^ {2}warning {2}no interface/)
    assert.match(lines[at('uplink-missing') + 1] ?? '', /-> give an interface/)
    assert.match(lines[at('seed-unreachable')] ?? '', /^ {2}warning {2}└─ seed/)
    assert.equal(at('seed-unreachable'), at('uplink-missing') + 2)
    assert.match(lines[at('joined-alone')] ?? '', /^ {2}warning {5}└─ no seed/)
    assert.equal(at('joined-alone'), at('seed-unreachable') + 1)
    assert.match(lines[at('subnet-exhausted') + 1] ?? '', /-> starling ip list/)
  })
})
