/** Tests the labels of services, as people write them. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Workload } from '../../../../src/core/addresses/workload.ts'
import {
  createWorkload,
  hostnameAddedByRuntime,
  userDefinedAliases,
} from '../../../../src/core/addresses/workload.ts'
import {
  describeUnknownLabel,
  dnsNameOf,
  parseServiceLabels,
  serviceDisplayName,
  serviceIdOf,
} from '../../../../src/features/services/core/labels.ts'
import { parseServiceLine } from '../../../../src/features/services/core/listing.ts'
import { parsePrefixOrThrow } from '../../../core/fixtures.ts'

const pools = ['10.48.0.0/12', 'fd00:10::/48'].map(parsePrefixOrThrow)

function read(given: Record<string, string>): string | undefined {
  const labels = parseServiceLabels(
    { labels: Object.entries(given).map(([key, value]) => [`starling.${key}`, value]) },
    pools,
  )
  if (typeof labels !== 'object') return labels
  const lan = labels.lan.map(
    ({ address, ports }) =>
      `${address.text}:${ports.map((each) => `${each.first}-${each.last}/${each.protocol}`)}`,
  )
  return [...labels.pinnedAddresses.map(({ text }) => text), labels.checkPort, ...lan].join(' ')
}

test('labels are read however they are written', () => {
  for (const [labels, expected] of [
    [{ allow: 'web' }, undefined],
    [{ address: ' "Auto" ' }, '0'],
    [{ address: '10.63.0.1, FD00:10:0::1', check: "'8080/tcp'" }, '10.63.0.1 fd00:10::1 8080'],
    [{ lan: '192.168.1.200:80,443' }, '0 192.168.1.200:80-80/tcp,443-443/tcp'],
    [
      { lan: '["192.168.1.200 : 53/UDP", "[fd00::200]:8000 - 8100"]' },
      '0 192.168.1.200:53-53/udp fd00::200:8000-8100/tcp',
    ],
  ] as const)
    assert.equal(read(labels), expected)
})

test('a wrong label gets its cause and its fix', () => {
  for (const [labels, expected] of [
    [{ address: '' }, /^starling.address is empty/],
    [
      { address: 'true' },
      /^starling.address has "true": write auto, or an address of 10.48.0.0\/12 or fd00/,
    ],
    [{ address: '192.168.1.200' }, /write auto, or an address of/],
    [{ address: '10.63.0.1 10.63.0.2' }, /at most one address of each family/],
    [{ check: '80' }, /add starling.address=auto/],
    [{ address: 'auto', check: '/health' }, /^starling.check has "\/health": write one TCP port/],
    [{ address: 'auto', check: '53/udp' }, /one TCP port/],
    [{ address: 'auto', check: '80,81' }, /one TCP port/],
    [{ lan: '192.168.1.200' }, /an address with its ports/],
    [{ lan: '192.168.1.200/24:80' }, /an address with its ports/],
    [{ lan: '80' }, /an address with its ports/],
    [{ lan: '127.0.0.1:80' }, /an address with its ports/],
    [{ lan: '192.168.1.200:99999' }, /ports go from 1 to 65535/],
    [{ lan: `192.168.1.200:${'1,'.repeat(99)}` }, /more than 64 entries/],
  ] as const)
    assert.match(read(labels) ?? '', expected)
  assert.match(
    `${parseServiceLabels({ imageLabels: [['starling.lan', '10.0.0.1:80']] }, pools)}`,
    /same as in its image/,
  )
  assert.match(
    describeUnknownLabel({ labels: [['starling.adress', '']] }) ?? '',
    /adress is unknown/,
  )
  assert.equal(describeUnknownLabel({ labels: [['starling.allow', '']] }), undefined)
})

test("services differ whenever their runtime's names do, and their names fit into a record", () => {
  const workloads: Workload[] = [
    { service: 'api', project: 'shop', name: 'shop-api-1', aliases: ['x'] },
    { service: 'api', project: 'Shop' },
    { service: 'api', project: 'shop.prod' },
    { service: 'api', project: 'shop', namespace: 'prod' },
    { service: 'a/b c\n', project: 'café \ud800' },
    { name: 'api1', aliases: ['api'] },
    { name: 'db' },
  ]
  const services = workloads.map(serviceIdOf)
  assert.equal(new Set(services).size, workloads.length)
  assert.deepEqual(
    services.map((each) => parseServiceLine(each)?.service),
    services,
  )
  assert.deepEqual(services.map(dnsNameOf), [
    'api.shop',
    'api.shop',
    'api.shop.prod',
    'api.shop.prod',
    'a-b-c.caf',
    'api',
    'db',
  ])
  assert.equal(serviceDisplayName('%zz/x'), '%zz.x')
})

test('a host name that the runtime has added as an alias does not name the service', () => {
  const id = '0123456789abcdef'
  const serviceWith = (...aliases: string[]) => {
    const chosen = userDefinedAliases(aliases, { id, name: 'web' })
    return serviceIdOf(
      createWorkload({
        name: 'web',
        aliases: chosen,
        hostname: hostnameAddedByRuntime(aliases, id),
      }),
    )
  }
  assert.equal(serviceWith('0123456789ab', 'box'), 'web')
  assert.equal(serviceWith('api', '0123456789ab', 'box'), 'api')
  assert.equal(serviceWith('box', '0123456789ab', 'box'), 'box')
})
