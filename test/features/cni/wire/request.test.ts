/** Tests how calls are parsed, and the messages for wrong ones. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parseRawCniCall } from '../../../../src/features/cni/wire/call.ts'
import { formatCniFailure } from '../../../../src/features/cni/wire/failure.ts'
import {
  cniVersionForResponse,
  cniVersions,
} from '../../../../src/features/cni/wire/network-config.ts'
import { timestampOfCall } from '../../../../src/features/cni/wire/request.ts'
import { textEncodings } from '../../../wire/files/text-encodings.ts'
import {
  type EnvOverrides,
  encodeCniCall,
  expectCniFailure,
  makeCniCall,
  makeNetworkConfig,
  makeParsedCniRequest,
  sampleBootId,
  sampleNetworkNamespace,
} from './calls.ts'

describe('the body of a call', () => {
  it('has entries, an empty one, and the unchanged configuration', () => {
    const call = parseRawCniCall(Buffer.from('A=1\0B=x=y\0A=2\0C=\0\0{"a":\0}'))
    assert.deepEqual(
      [...(call?.environment ?? [])],
      [
        ['A', '1'],
        ['B', 'x=y'],
        ['C', ''],
      ],
    )
    assert.equal(call?.config, '{"a":\0}')
  })

  for (const text of ['', 'A=1', 'A=1\0', 'A\0\0', '=1\0\0']) {
    it(`is not ${JSON.stringify(text)}`, () =>
      assert.equal(parseRawCniCall(Buffer.from(text)), undefined))
  }
})

describe('the configuration of a call', () => {
  for (const [way, save] of textEncodings) {
    it(`may be saved ${way}`, () => {
      const entries = Buffer.from(encodeCniCall('ADD', ''))
      const call = parseRawCniCall(
        Buffer.concat([entries, save(JSON.stringify(makeNetworkConfig(), null, 2))]),
      )
      assert.deepEqual(JSON.parse(call?.config ?? ''), makeNetworkConfig())
    })
  }
})

describe('an ADD', () => {
  it('names its attachment, its namespace and its time', () => {
    const { attachment, witness: seen, name, requested } = makeParsedCniRequest('add')
    assert.deepEqual(attachment, { door: 'cni', network: 'net', id: 'c1', ifname: 'eth0' })
    assert.deepEqual(seen, sampleNetworkNamespace)
    assert.equal(name, '')
    assert.deepEqual(requested, [])
    assert.deepEqual(timestampOfCall(makeCniCall('ADD')), { bootId: sampleBootId, uptimeMs: 1_000 })
  })

  it('is accepted in every version, and without a version counts as the first', () => {
    for (const cniVersion of cniVersions) {
      assert.equal(
        makeParsedCniRequest('add', makeNetworkConfig({ cniVersion })).conf.version,
        cniVersion,
      )
    }
    for (const cniVersion of [undefined, '']) {
      assert.equal(
        makeParsedCniRequest('add', makeNetworkConfig({ cniVersion })).conf.version,
        '0.1.0',
      )
    }
  })

  it('may have an id of up to 256 characters', () => {
    const id = 'a'.repeat(256)
    assert.equal(
      makeParsedCniRequest('add', makeNetworkConfig(), { CNI_CONTAINERID: id }).attachment.id,
      id,
    )
    const { kind, message } = expectCniFailure('ADD', makeNetworkConfig(), {
      CNI_CONTAINERID: 'a'.repeat(10_000),
    })
    assert.equal(kind, 'environment')
    assert.ok(message.length < 300, message)
  })
})

describe('the requested addresses', () => {
  const annotated = (ips: string) => ({
    'io.kubernetes.cri.pod-annotations': { 'starling/ips': ips },
  })
  const asked = (config: object, args?: string): string[] =>
    makeParsedCniRequest('add', makeNetworkConfig(config), { CNI_ARGS: args }).requested.map(
      ({ address }) => address.text,
    )

  it("come from the capability, the network's args, CNI_ARGS and the annotation", () => {
    assert.deepEqual(asked({ runtimeConfig: { ips: ['172.16.8.5/22', 'fd00::5'] } }), [
      '172.16.8.5',
      'fd00::5',
    ])
    assert.deepEqual(asked({ args: { cni: { ips: ['172.16.8.6'] } } }), ['172.16.8.6'])
    assert.deepEqual(asked({}, 'IP=172.16.8.7/22'), ['172.16.8.7'])
    assert.deepEqual(asked({ runtimeConfig: annotated(' 172.16.8.8 ,fd00::8') }), [
      '172.16.8.8',
      'fd00::8',
    ])
  })

  it('are combined without repetition', () => {
    const config = {
      runtimeConfig: { ips: ['172.16.8.5/22'], ...annotated('172.16.8.5,172.16.8.6') },
      args: { cni: { ips: ['172.16.8.7'] } },
    }
    assert.deepEqual(asked(config, 'IP=172.16.8.6'), ['172.16.8.5', '172.16.8.7', '172.16.8.6'])
  })

  it('are none by default', () => {
    assert.deepEqual(asked({ runtimeConfig: { ips: null, ...annotated('') } }, 'IP='), [])
    const others = { 'io.kubernetes.cri.pod-annotations': { 'a/b': 'x' } }
    assert.deepEqual(asked({ runtimeConfig: others }), [])
  })

  it('ignore unknown keys of CNI_ARGS, and accept values with a second =', () => {
    assert.deepEqual(asked({}, 'Foo=a=b;IgnoreUnknown=0;IP=172.16.8.7;Bar;=x'), ['172.16.8.7'])
  })

  const wrong: readonly (readonly [string, object, string?])[] = [
    ['config', { runtimeConfig: { ips: ['nonsense'] } }],
    ['config', { runtimeConfig: { ips: { a: 1 } } }],
    ['config', { runtimeConfig: { ips: [1] } }],
    ['config', { args: { cni: { ips: ['172.16.8.5/33'] } } }],
    ['config', { runtimeConfig: annotated('172.16.8.300') }],
    ['environment', {}, 'IP=172.016.8.7'],
    ['config', { runtimeConfig: { ips: Array.from({ length: 17 }, (_, at) => `172.16.8.${at}`) } }],
    ['config', { cniVersion: '0.2.0', runtimeConfig: { ips: ['172.16.8.5', '172.16.8.6'] } }],
  ]
  for (const [kind, config, args] of wrong) {
    it(`are refused as ${kind}: ${JSON.stringify(config).slice(0, 80)} ${args ?? ''}`, () => {
      assert.equal(
        expectCniFailure('ADD', makeNetworkConfig(config), { CNI_ARGS: args }).kind,
        kind,
      )
    })
  }
})

describe('the name by which a container is recognised', () => {
  const name = (args: string, ifname = 'eth0') =>
    makeParsedCniRequest('add', makeNetworkConfig(), { CNI_ARGS: args, CNI_IFNAME: ifname }).name

  it("is its Pod's, with the namespace if there is one", () => {
    const pod = 'K8S_POD_INFRA_CONTAINER_ID=4f;K8S_POD_NAME=web-0;K8S_POD_NAMESPACE=shop'
    assert.equal(name(`IgnoreUnknown=1;${pod}`), 'shop/web-0')
    assert.equal(name('K8S_POD_NAME=web'), 'web')
  })

  it("is its group's in Nomad", () => {
    const job = 'NOMAD_ALLOC_ID=1;NOMAD_JOB_ID=shop;NOMAD_GROUP_NAME=web;NOMAD_NAMESPACE=default'
    assert.equal(name(job), 'default/shop/web')
  })

  it('is different for a second interface', () => {
    assert.equal(name('K8S_POD_NAME=web', 'net1'), 'web/net1')
  })

  it('is missing if nobody gives one, or if it is endless', () => {
    assert.equal(name('K8S_POD_NAMESPACE=shop'), '')
    assert.equal(name(`K8S_POD_NAME=${'a'.repeat(10_000)}`), '')
  })
})

describe('the other commands', () => {
  it('DEL needs no namespace', () => {
    const { attachment } = makeParsedCniRequest('del', makeNetworkConfig(), { CNI_NETNS: '' })
    assert.equal(attachment.id, 'c1')
  })

  it('DEL names the addresses only of a container that still exists', () => {
    const addresses = (ips: unknown, env: EnvOverrides = {}) =>
      makeParsedCniRequest(
        'del',
        makeNetworkConfig({ prevResult: { ips } }),
        env,
      ).prevResultAddresses.map(({ text }) => text)
    const ips = [{ address: '172.16.8.5/22' }]
    assert.deepEqual(addresses(ips), ['172.16.8.5'])
    assert.deepEqual(addresses(ips, { STARLING_NETNS: undefined }), [])
    assert.deepEqual(addresses('nonsense'), [])
  })

  it('CHECK compares with the previous result, if there is one', () => {
    assert.equal(makeParsedCniRequest('check').prevResultAddresses, undefined)
    const ips = [{ address: '172.16.8.5/22' }, { address: 'fd00::5/64', interface: 2 }]
    const { prevResultAddresses } = makeParsedCniRequest(
      'check',
      makeNetworkConfig({ prevResult: { ips } }),
    )
    assert.deepEqual(
      prevResultAddresses?.map(({ text }) => text),
      ['172.16.8.5', 'fd00::5'],
    )
  })

  it('GC may have a list, an empty one, null, or none, with different meanings', () => {
    const valid = (fields: object) => {
      const request = makeParsedCniRequest('gc', makeNetworkConfig(fields))
      return request.valid && [...request.valid]
    }
    const one = [{ containerID: 'c1', ifname: 'eth0' }]
    assert.deepEqual(valid({ 'cni.dev/valid-attachments': one }), ['c1\0eth0'])
    assert.deepEqual(valid({ 'cni.dev/attachments': one }), ['c1\0eth0'])
    assert.deepEqual(valid({ 'cni.dev/attachments': one, 'cni.dev/valid-attachments': null }), [
      'c1\0eth0',
    ])
    assert.deepEqual(valid({ 'cni.dev/valid-attachments': [] }), [])
    assert.deepEqual(valid({ 'cni.dev/valid-attachments': null }), [])
    assert.equal(valid({}), undefined)
  })

  it('STATUS needs no further fields and no name', () => {
    assert.deepEqual(
      makeParsedCniRequest('status', { cniVersion: '1.1.0' }, { CNI_CONTAINERID: undefined }),
      {
        type: 'status',
      },
    )
  })
})

describe('a wrong call', () => {
  const cases: readonly (readonly [string, Parameters<typeof expectCniFailure>, number, RegExp])[] =
    [
      ['malformed JSON', ['ADD', '{"cniVersion":'], 6, /not JSON: line 1, column 15$/],
      ['no object', ['ADD', '[]'], 6, /not a JSON object/],
      ['nothing', ['DEL', ''], 6, /not JSON/],
      [
        'a version of another time',
        ['ADD', makeNetworkConfig({ cniVersion: '2.0.0' })],
        1,
        /2\.0\.0.*0\.1\.0.*1\.1\.0/,
      ],
      [
        'a version that is none',
        ['ADD', makeNetworkConfig({ cniVersion: 1 })],
        1,
        /configuration is 1,/,
      ],
      ['no name', ['ADD', makeNetworkConfig({ name: undefined })], 7, /no name/],
      ['a name with a slash', ['ADD', makeNetworkConfig({ name: 'a/b' })], 7, /"a\/b"/],
      ['an ipam that is none', ['ADD', makeNetworkConfig({ ipam: 'starling-ipam' })], 7, /ipam/],
      [
        'resolvConf',
        ['ADD', makeNetworkConfig({ ipam: { resolvConf: '/etc/resolv.conf' } })],
        2,
        /ipam\.resolvConf "\/etc/,
      ],
      [
        'ranges',
        ['ADD', makeNetworkConfig({ ipam: { ranges: [[]] } })],
        2,
        /ipam\.ranges \[\[\]\]/,
      ],
      [
        'a route that is none',
        ['ADD', makeNetworkConfig({ ipam: { routes: [{ dst: 'x' }] } })],
        7,
        /ipam\.routes/,
      ],
      [
        'a field of a route',
        ['ADD', makeNetworkConfig({ ipam: { routes: [{ dst: '::/0', via: 1 }] } })],
        2,
        /"via"/,
      ],
      [
        'a number of a route that is none',
        ['ADD', makeNetworkConfig({ ipam: { routes: [{ dst: '::/0', mtu: '1400' }] } })],
        7,
        /"mtu":"1400"/,
      ],
      [
        'a dns that is none',
        ['ADD', makeNetworkConfig({ dns: { nameservers: 'x' } })],
        7,
        /dns\.nameservers/,
      ],
      [
        'an id with a slash',
        ['ADD', makeNetworkConfig(), { CNI_CONTAINERID: '../../etc' }],
        4,
        /CNI_CONTAINERID "\.\./,
      ],
      [
        'an interface of 16',
        ['ADD', makeNetworkConfig(), { CNI_IFNAME: 'a'.repeat(16) }],
        4,
        /CNI_IFNAME/,
      ],
      [
        'an interface with a colon',
        ['ADD', makeNetworkConfig(), { CNI_IFNAME: 'eth0:1' }],
        4,
        /CNI_IFNAME/,
      ],
      ['the interface ..', ['ADD', makeNetworkConfig(), { CNI_IFNAME: '..' }], 4, /CNI_IFNAME/],
      ['another command', ['GET', makeNetworkConfig()], 4, /unknown CNI_COMMAND "GET"/],
      [
        'CHECK before it was there',
        ['CHECK', makeNetworkConfig({ cniVersion: '0.3.1' })],
        1,
        /0\.3\.1 does not allow CHECK/,
      ],
      [
        'GC before it was there',
        ['GC', makeNetworkConfig({ cniVersion: '1.0.0' })],
        1,
        /1\.0\.0 does not allow GC/,
      ],
      [
        'STATUS before it was there',
        ['STATUS', makeNetworkConfig({ cniVersion: '1.0.0' })],
        1,
        /does not allow STATUS/,
      ],
      [
        'valid attachments that are none',
        ['GC', makeNetworkConfig({ 'cni.dev/valid-attachments': 'x' })],
        7,
        /not a list/,
      ],
      [
        'one that names no interface',
        ['GC', makeNetworkConfig({ 'cni.dev/attachments': [{ containerID: 'a' }] })],
        7,
        /ifname/,
      ],
      [
        'a previous result that is none',
        ['CHECK', makeNetworkConfig({ prevResult: { ips: [{ address: 1 }] } })],
        7,
        /prevResult/,
      ],
    ]
  for (const [what, [command, config, env], code, text] of cases) {
    it(`${what}: code ${code}`, () => {
      const failure = expectCniFailure(command, config, env)
      const printed = JSON.parse(formatCniFailure(failure, '1.0.0')) as {
        code: number
        msg: string
      }
      assert.equal(printed.code, code, printed.msg)
      assert.match(printed.msg, text)
    })
  }

  it('names the command that replaces a plugin of another version', () => {
    const { kind, message } = expectCniFailure('ADD', makeNetworkConfig(), {
      STARLING_PROTOCOL: '2',
    })
    assert.equal(kind, 'environment')
    assert.match(message, /starling cni install/)
  })

  it('names all missing variables at once', () => {
    const none = {
      CNI_CONTAINERID: undefined,
      CNI_NETNS: '',
      CNI_IFNAME: undefined,
      CNI_PATH: undefined,
    }
    const messages = ['ADD', 'CHECK', 'DEL', 'GC', 'STATUS'].map(
      (command) => expectCniFailure(command, makeNetworkConfig(), none).message,
    )
    assert.deepEqual(messages, [
      'ADD needs CNI_CONTAINERID, CNI_NETNS, CNI_IFNAME, CNI_PATH',
      'CHECK needs CNI_CONTAINERID, CNI_NETNS, CNI_IFNAME, CNI_PATH',
      'DEL needs CNI_CONTAINERID, CNI_IFNAME, CNI_PATH',
      'GC needs CNI_PATH',
      'STATUS needs CNI_PATH',
    ])
  })

  it('never fails a DEL with words that go-cni takes for success', () => {
    for (const words of ['not found', 'no such file or directory', 'Not Found']) {
      for (const failure of [
        expectCniFailure('DEL', makeNetworkConfig({ name: words })),
        expectCniFailure('DEL', makeNetworkConfig({ ipam: { resolvConf: words } })),
        expectCniFailure('DEL', makeNetworkConfig(), { CNI_CONTAINERID: words }),
        expectCniFailure('DEL', makeNetworkConfig({ cniVersion: words })),
      ]) {
        assert.doesNotMatch(failure.message, /not found|no such file or directory/i)
      }
    }
  })

  it('is answered in the version of its configuration, if that is valid', () => {
    assert.equal(cniVersionForResponse('{"cniVersion":"0.4.0"}'), '0.4.0')
    assert.equal(cniVersionForResponse('{}'), '0.1.0')
    for (const config of ['{', '[]', '{"cniVersion":"9.9.9"}'])
      assert.equal(cniVersionForResponse(config), '1.0.0')
  })

  it('never causes an exception, whatever it contains', () => {
    const values: unknown[] = [null, 1, 'x', [], {}, [null], [[]], { ips: [null] }]
    const fields = ['cniVersion', 'name', 'ipam', 'dns', 'args', 'runtimeConfig', 'prevResult']
    for (const command of ['ADD', 'DEL', 'CHECK', 'GC', 'STATUS']) {
      for (const field of fields) {
        for (const value of values) {
          const body = encodeCniCall(command, makeNetworkConfig({ [field]: value }))
          assert.doesNotThrow(() => makeCniCall(command, body.toString()))
          assert.doesNotThrow(() =>
            failureOrRequest(command, makeNetworkConfig({ [field]: value })),
          )
        }
      }
    }
  })
})

const failureOrRequest = (command: string, config: object): unknown => {
  try {
    return expectCniFailure(command, config)
  } catch (thrown) {
    // The call was accepted.
    if (thrown instanceof assert.AssertionError) return undefined
    throw thrown
  }
}
