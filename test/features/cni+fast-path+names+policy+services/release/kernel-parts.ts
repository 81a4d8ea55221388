/**
 * Takes away each module of docs/reference/requirements.md in turn. That is too slow for one test, so two emulated
 * machines share the work, of which one has no IPv6.
 */

import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { rename } from 'node:fs/promises'
import { test } from 'node:test'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { run, runAllowingFailure } from '../../../../simulations/lab/programs.ts'
import { sendQuery } from '../../../../src/features/names/exchange.ts'
import { hideModules, restoreModules } from '../../../e2e/hidden-modules.ts'
import { runShellCommand, until } from '../../../e2e/lab.ts'
import {
  connectHosts,
  denyForwarding,
  hosts,
  type Part,
  problemsOf,
  startAgents,
  startContainers,
} from './cluster.ts'

const requirements = readFileSync(
  new URL('../../../../docs/reference/requirements.md', import.meta.url),
  'utf8',
)
const rows = /^\| for \| modules \|\n.*\n((?:\|.*\n)+)/m.exec(requirements)?.[1]?.split('\n') ?? []

/** `nft_counter` is part of nf_tables in this kernel, and `arp` is no module. */
const modulesIn = (row: string): string[] =>
  (row.split('|')[2]?.match(/(?<=`)[a-z_]+(?=`)/g) ?? []).filter(
    (name) => !['nft_counter', 'arp'].includes(name),
  )

/** No container can exist without these modules, so they come first. */
const forContainers = ['bridge', 'veth']
const hasIpv6 = existsSync('/proc/sys/net/ipv6')
const ownModules = [...new Set(rows.flatMap(modulesIn))]
  .filter((module) => !forContainers.includes(module))
  .filter((_, at) => at % 2 === Number(hasIpv6))

function needs({ row, except }: Part, module: string): boolean {
  const titles = row === 'containers' ? [row] : [row, "all of starling's"]
  const own = rows.filter((each) => titles.some((title) => each.startsWith(`| ${title}`)))
  assert.equal(own.length, titles.length)
  return module !== except && own.flatMap(modulesIn).includes(module)
}

test(`a kernel ${hasIpv6 ? 'with' : 'without'} IPv6`, async (t) => {
  const [h1] = hosts
  t.after(() => Promise.all(hosts.map((host) => host.stopAll())))
  await rename('/usr/bin/wireguard-go', '/usr/bin/wireguard-go.away')
  await connectHosts()

  if (!hasIpv6)
    await t.test('an IPv6 pool gets one line', async () => {
      for (const command of [['up'], ['agent', '--admit-anyone']]) {
        const { exitCode, stdout, stderr } = await h1.cliInNamespace(
          ...command,
          '--pool',
          'fd00:10::/48',
        )
        assert.notEqual(exitCode, 0)
        assert.match(
          stdout + stderr,
          /^.*fd00:10::\/48 needs IPv6, which ipv6\.disable=1 has switched off.*\n$/,
        )
      }
    })

  if (!hasIpv6)
    await t.test('a query to an IPv6 resolver fails, and leaves no socket behind', async () => {
      const { response } = sendQuery(Buffer.alloc(12), { host: '::1', port: 53 }, 'udp')
      assert.equal(await response, undefined)
      await until('it is closed', () => !process.getActiveResourcesInfo().includes('UDPWrap'))
    })

  await t.test('without bridge and veth', async () => {
    await hideModules(...forContainers)
    await startAgents()
    for (const module of forContainers)
      await waitFor(`${module} is named`, async () => (await problemsNaming(module, h1)).length > 0)
    await restoreModules(...forContainers)
  })

  await run(['modprobe', 'br_netfilter'])
  await resync()
  await waitFor('the hosts have converged', async () => {
    const all = await Promise.all(
      hosts.map((host) => host.callApi('Status').catch(() => undefined)),
    )
    return all.every((status) => status?.nodes === 3 && status.convergence.converged)
  })
  const parts = await startContainers()

  await t.test('everything works', async () => {
    for (const [name, { works }] of parts) await waitFor(`${name} works`, works)
    await waitFor('no problem is left', async () => (await listProblems()).length === 0)
  })

  assert.ok(ownModules.length >= 9, 'the table in the manual has not been found')
  for (const module of ownModules)
    await t.test(`without ${module}`, async (each) => {
      await hideModules(module)
      each.after(() => restoreModules(module))
      await startOverWithout(module)
      const open = new Map(parts)
      await waitFor(
        () => `${[...open.keys()]} work, or need the module and name it`,
        async () => {
          const problems = new Map<LabHost, string[]>()
          for (const [name, part] of open) {
            const { host, problem, works } = part
            if (needs(part, module) && !problems.has(host))
              problems.set(host, await problemsNaming(module, host))
            const isNamed =
              needs(part, module) && problems.get(host)?.some((line) => problem.test(line))
            if (isNamed || (await works())) open.delete(name)
          }
          return open.size === 0
        },
      )
    })
})

const problemsNaming = async (module: string, host: LabHost): Promise<string[]> =>
  (await problemsOf(host)).filter((line) => new RegExp(`modules? .*\\b${module}\\b`).test(line))

/** The limit is above the agent's longest backoff. */
const waitFor = (what: string | (() => string), check: () => Promise<boolean>): Promise<unknown> =>
  until(what, check, 90_000, { pauseMs: 1_000 }).catch(async (thrown) => {
    assert.fail([String(thrown), ...(await listProblems())].join('\n'))
  })

/** Only one of the hosts isolates, on purpose. */
const listProblems = async (): Promise<string[]> =>
  (await Promise.all(hosts.map(problemsOf)))
    .flat()
    .filter((line) => !line.startsWith('isolation-differs'))

/**
 * Removes the agents' rules and the module, and lets the agents set everything up again. A restart would take five times
 * as long in the emulator.
 */
async function startOverWithout(module: string): Promise<void> {
  for (const host of hosts) {
    host.signalAgent('SIGSTOP')
    // The fast path's table lasts as long as the nft that owns it.
    await runShellCommand(host, `pkill -KILL -P ${host.agentPid} -x nft; nft flush ruleset; true`)
  }
  await runAllowingFailure(['modprobe', 'br_netfilter'])
  await until(`${module} is unloaded`, () =>
    unload(module).then(
      () => true,
      () => false,
    ),
  )
  await denyForwarding()
  for (const host of hosts) host.signalAgent('SIGCONT')
  await resync()
}

const resync = (): Promise<unknown> =>
  Promise.allSettled(hosts.map((host) => host.callApi('Resync')))

async function unload(module: string): Promise<void> {
  if (!existsSync(`/sys/module/${module}`)) return
  for (const user of readdirSync(`/sys/module/${module}/holders`)) await unload(user)
  await run(['rmmod', module])
}
