/**
 * Tests how starling reports missing kernel modules, by hiding the modules and then restoring them step by step.
 * missing-modules.test.ts runs this file in an emulated machine.
 */

import assert from 'node:assert/strict'
import { rename } from 'node:fs/promises'
import { release } from 'node:os'
import { test } from 'node:test'
import { LabHost } from '../../simulations/lab/host.ts'
import { addNamespace, ip, runInNamespace } from '../../simulations/lab/iproute.ts'
import { run } from '../../simulations/lab/programs.ts'
import type { ReportLine } from '../../src/cli/doctor/check.ts'
import { parseMissingModules } from '../../src/core/text/kernel-modules.ts'
import { hideModules, restoreModules } from './hidden-modules.ts'
import { statusOf, until } from './lab.ts'

/**
 * Adds a host with its own veth link to the router. The lab's switch cannot be used, because it would load the `bridge`
 * module.
 */
async function addHost(number: number): Promise<LabHost> {
  const name = `h${number}`
  const address = `10.${number}.0.2`
  await addNamespace(name)
  await ip(`-n router link add ${name} up type veth peer name eth0 netns ${name}`)
  await ip(`-n router addr add 10.${number}.0.1/24 dev ${name}`)
  await ip(`-n ${name} addr add ${address}/24 dev eth0`)
  await ip(`-n ${name} link set eth0 up`)
  await ip(`-n ${name} route add default via 10.${number}.0.1`)
  return new LabHost({
    name,
    namespace: name,
    address,
    port: name,
    switch: 'router',
    directory: `/run/${name}`,
  })
}

/** Waits until `status` has a problem for each pattern, which is matched against its code, message and fix. */
async function waitForProblems(host: LabHost, ...patterns: readonly RegExp[]): Promise<void> {
  let texts: string[] = []
  const hasAll = async () => {
    const { problems = [] } = (await statusOf(host)) ?? {}
    texts = problems.map(({ code, message, mend }) => `${code}: ${message} -> ${mend}`)
    return patterns.every((pattern) => texts.some((text) => pattern.test(text)))
  }
  await until(() => [...patterns, ...texts, host.logTail()].join('\n'), hasAll, 90_000, {
    pauseMs: 1_000,
  })
}

test('status and doctor name each module that the kernel lacks', async (t) => {
  const nftables = [
    'nf_conntrack',
    'nft_chain_nat',
    'nft_ct',
    'nft_masq',
    'nft_nat',
    'nft_fib_inet',
    'nft_meta_bridge',
  ]
  const first = ['bridge', 'br_netfilter', 'nfnetlink', 'nf_tables']
  const last = ['vxlan', 'wireguard', 'nf_conntrack_netlink']
  const all = [...first, ...nftables, ...last]
  await hideModules(...all)
  await rename('/usr/bin/wireguard-go', '/usr/bin/wireguard-go.away')

  await addNamespace('router')
  await runInNamespace('router', 'sysctl', '-qw', 'net.ipv4.ip_forward=1')
  const h1 = await addHost(1)
  const h2 = await addHost(2)
  t.after(() => Promise.all([h1.stopAll(), h2.stopAll()]))
  const options = ['--masquerade', '--isolate', 'projects', '--allow-from', 'any']
  const encrypt = ['--encrypt', 'on']

  const { lines } = JSON.parse(
    (await h1.cliInNamespace('doctor', '--json', '--name', h1.name, ...options, ...encrypt)).stdout,
  )
  const faults = (lines as ReportLine[]).filter(({ code }) => code === 'kernel')
  const named = new Set(faults.flatMap(({ message }) => parseMissingModules(message)?.modules))
  // Add nfnetlink before comparing. `starling doctor` may omit nfnetlink, because it is installed together with
  // nf_tables.
  assert.deepEqual(named.add('nfnetlink'), new Set(all))
  for (const { mend } of faults)
    assert.equal(mend, `run apt-get install --reinstall linux-image-${release()}`)

  await h1.startAgent(options)
  await waitForProblems(
    h1,
    /^bridge-failed: .* lacks the module bridge -> .*modprobe -a bridge;.* linux-image-.*containers have no network$/,
    /^firewall-failed: .*masquerade: .* lacks the module nf_tables -> .*do not reach the outside$/,
  )

  await restoreModules(...first)
  await run(['modprobe', 'br_netfilter'])
  await waitForProblems(
    h1,
    /^firewall-failed: .*masquerade: .* modules nf_conntrack, nft_chain_nat and nft_masq -> /,
    /^policy-unenforced: .* modules nf_conntrack, nft_ct, nft_fib_inet and nft_meta_bridge\) -> /,
  )

  await restoreModules(...nftables)
  await h2.startAgent(['--seed', h1.address, ...encrypt])
  await waitForProblems(
    h1,
    /^tunnel-failed: .* lacks the module vxlan -> .*behind routers are out of reach$/,
    /^policy-unenforced: .* lacks the module nf_conntrack_netlink\)/,
  )
  await waitForProblems(
    h2,
    /^encryption-failed: .* lacks the module wireguard; .* -> .*modprobe -a wireguard;/,
  )
  await restoreModules(...last)
})
