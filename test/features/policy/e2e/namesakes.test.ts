/** Isolates projects whose names differ only in what a DNS name cannot hold. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fetchProblems, startHosts, until, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { assertOpenPorts, CniRuntimeForPolicyTests, eventually } from './containers.ts'

test('projects with the same DNS name stay apart, and status names both', () =>
  withLab('namesakes', async (lab) => {
    const options = ['--isolate', 'projects', '--dns', '--dns-resolver', 'none']
    const [first, second] = await waitUntilReady(await startHosts(lab, 2, options))
    assert.ok(first && second)
    const near = await CniRuntimeForPolicyTests.installOn(first)
    const far = await CniRuntimeForPolicyTests.installOn(second)
    const billing = await near.run('web.Billing')
    const till = await near.run('web.касса')
    const colleague = await far.run('db.Billing')
    const namesake = await far.run('web.billing')
    await eventually(() =>
      Promise.all([
        assertOpenPorts(namesake, billing, 'none'),
        assertOpenPorts(namesake, till, 'none'),
        assertOpenPorts(colleague, billing, 'all'),
      ]),
    )
    const problem = await until('status names both', async () =>
      (await fetchProblems(first)).get('names-collide'),
    )
    assert.match(problem, /"Billing", "billing" share the DNS name billing/)
  }))
