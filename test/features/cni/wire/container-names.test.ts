/** Tests which names the calls of each runtime give. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { makeNetworkConfig, makeParsedCniRequest } from './calls.ts'

const nomad = 'IgnoreUnknown=true;NOMAD_JOB_ID=shop;NOMAD_GROUP_NAME=DB;NOMAD_NAMESPACE='

for (const [runtime, CNI_ARGS, names, project = ''] of [
  ['Nomad', `${nomad}default`, ['db.shop', 'shop'], 'shop'],
  ['Nomad in a namespace', `${nomad}test`, ['db.shop.test', 'shop.test'], 'shop.test'],
  ['nerdctl', 'NERDCTL_CNI_DHCP_HOSTNAME=cache', ['cache']],
  ['podman 4', 'K8S_POD_NAMESPACE=web;K8S_POD_NAME=web', ['web']],
  ['Kubernetes', 'K8S_POD_NAMESPACE=web;K8S_POD_NAME=web;K8S_POD_UID=1', undefined],
  ['ctr', '', undefined],
] as const) {
  it(`${runtime} gives ${names ?? 'no name'}`, () => {
    assert.deepEqual(
      makeParsedCniRequest('add', makeNetworkConfig(), { CNI_ARGS }).naming,
      names && { names, project },
    )
  })
}

for (const [name, aliases, names, project] of [
  ['db-1', ['sql'], ['db-1', 'sql'], ''],
  ['my-shop-db-2', ['my-shop-db-2', 'db'], ['my-shop-db-2', 'db.my-shop'], 'my-shop'],
  ['shop_db_1', ['db', 'sql'], ['shop_db_1', 'db.shop', 'sql.shop'], 'shop'],
  ['shop_db_tmp417', ['db'], ['shop_db_tmp417', 'db.shop'], 'shop'],
] as const) {
  it(`netavark gives ${names}`, () => {
    const { naming } = makeParsedCniRequest(
      'add',
      makeNetworkConfig({ args: { starling: { name, aliases } } }),
    )
    assert.deepEqual(naming, { names, project })
  })
}

it("podman's project is in lower case, as 2a62183 has stored it", () => {
  const starling = { name: 'Shop_db_1', aliases: ['db'] }
  assert.equal(
    makeParsedCniRequest('add', makeNetworkConfig({ args: { starling } })).workload.project,
    'shop',
  )
})

it('an allocation whose job Nomad does not name is a project of its own', () => {
  const CNI_ARGS = 'NOMAD_ALLOC_ID=5f1c;NOMAD_GROUP_NAME=db;NOMAD_NAMESPACE=default'
  assert.equal(
    makeParsedCniRequest('add', makeNetworkConfig(), { CNI_ARGS }).workload.project,
    '5f1c',
  )
})
