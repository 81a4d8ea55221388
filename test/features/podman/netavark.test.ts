/** Calls the plugin as netavark does, with scripts in place of the CNI plugins. */

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, beforeEach, test } from 'node:test'
import { installPlugin } from '../../../src/features/cni/installation.ts'

const directory = mkdtempSync(join(tmpdir(), 'starling-netavark-'))
const plugin = await installPlugin(directory, undefined, 'starling')
const options = { bridge: 'br7', mtu: '1400', cni_path: directory }
const network = { labels: { name: '"}],\\' }, name: 'pods', id: '1', driver: 'ipam', options }
const container = {
  container_id: 'c1',
  network,
  network_options: { static_ips: null, interface_name: 'eth0' },
  port_mappings: [
    { host_ip: '', host_port: 1_000, container_port: 1, protocol: 'tcp,udp', range: 50 },
  ],
}

beforeEach(() => {
  writeFileSync(join(directory, 'calls'), '')
  fake('bridge', { interfaces: [{ name: 'eth0', mac: 'm', sandbox: '/n' }], ips: [] })
  fake('ipam', { dns: {} })
  fake('portmap', {})
})
after(() => rmSync(directory, { recursive: true }))

test("starling's labels of a new network become options, because netavark passes on only those", () => {
  const own = { 'Starling.Allow': 'ops, "blog"', 'starling.routes': '' }
  const created = call('create', { ...network, labels: { ...network.labels, ...own } })
  assert.deepEqual(created.options, { ...options, ...own })
})

test('a new network keeps its labels and options', () => {
  const { name, labels, options: kept } = call('create', network)
  assert.deepEqual([name, labels, kept], ['pods', network.labels, options])
})

test('a network that the plugin cannot honour is refused with the reason', () => {
  const cases: readonly (readonly [object, RegExp])[] = [
    [{ subnets: [{ subnet: '10.0.0.0/24' }] }, /leave out --subnet/],
    [{ internal: true }, /leave out --internal/],
    [{ options: null }, /starling podman network NAME/],
    [{ options: { ...options, 'a"b': '' } }, /unknown option a"b/],
    [{ options: { ...options, mtu: '9k' } }, /9k is not an MTU/],
  ]
  for (const [change, message] of cases)
    assert.match(`${call('create', { ...network, ...change }).error}`, message)
})

test('the CNI plugins get the MTU, and each port of a range for each protocol', () => {
  assert.equal(call('setup', container).error, undefined)
  assert.equal(JSON.parse(read('bridge.json')).mtu, 1_400)
  const { portMappings } = JSON.parse(read('portmap.json')).runtimeConfig
  assert.equal(portMappings.length, 100)
  assert.deepEqual(portMappings.at(-1), {
    hostPort: 1_049,
    containerPort: 50,
    protocol: 'udp',
    hostIP: '',
  })
})

test('more than 100 ports are refused before anything is done, but can be torn down', () => {
  const one = { host_ip: '', host_port: 80, container_port: 80, protocol: 'tcp', range: 1 }
  const { error } = call('setup', {
    ...container,
    port_mappings: [...container.port_mappings, one],
  })
  assert.match(`${error}`, /at most 100 ports of a container, not 101: .*--network host/)
  assert.equal(read('calls'), '')
  const input = JSON.stringify({ ...container, port_mappings: [{ ...one, range: 4_000 }] })
  assert.equal(spawnSync(plugin, ['teardown', '/n'], { input }).status, 0)
  assert.equal(read('calls'), 'portmap DEL\nbridge DEL\n')
  assert.equal(JSON.parse(read('portmap.json')).runtimeConfig.portMappings.length, 4_000)
})

test('the agent gets the names and labels of the container, and podman the resolver if there is one', () => {
  assert.deepEqual(Object.keys(call('setup', container)), ['interfaces'])
  fake('ipam', { dns: { nameservers: ['10.0.0.1'], search: ['a.test'] } })
  const own = { 'starling.allow': 'ops' }
  const wishes = { ...container.network_options, aliases: ['sql'], options: own }
  const status = call('setup', { ...container, container_name: 'db', network_options: wishes })
  assert.deepEqual([status.dns_server_ips, status.dns_search_domains], [['10.0.0.1'], ['a.test']])
  assert.deepEqual(JSON.parse(read('bridge.json')).args.starling, {
    name: 'db',
    aliases: ['sql'],
    labels: options,
    options: own,
  })
})

test('a setup whose ports fail gives the address back', () => {
  fake('portmap', { msg: 'no "iptables"' }, 1)
  assert.deepEqual(call('setup', container), { error: 'no "iptables"' })
  assert.equal(read('calls'), 'bridge ADD\nipam ADD\nportmap ADD\nportmap DEL\nbridge DEL\n')
})

test('input that is cut off anywhere does not crash the plugin', () => {
  const text = JSON.stringify(network)
  for (let length = 0; length < text.length; length += 1) {
    const input = text.slice(0, length)
    assert.equal(spawnSync(plugin, ['create'], { input, timeout: 10_000 }).signal, null, input)
  }
})

function call(verb: string, input: object): Readonly<Record<string, unknown>> {
  const { stdout } = spawnSync(plugin, [verb, '/n'], { input: JSON.stringify(input, null, 1) })
  return JSON.parse(stdout.toString())
}

function fake(name: string, answer: object, exitCode = 0): void {
  const script = `#!/bin/sh
    cat > "$0.json"; echo ${name} $CNI_COMMAND >> '${directory}/calls'
    printf %s '${JSON.stringify(answer)}'; exit ${exitCode}`
  writeFileSync(join(directory, name), script, { mode: 0o755 })
}

function read(name: string): string {
  return readFileSync(join(directory, name), 'utf8')
}
