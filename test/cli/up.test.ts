/** Tests what `starling up` decides. test/runtimes/up.test.ts and test/deploy/debian.test.ts run it. */

import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { crc32 } from 'node:zlib'
import { toPeerInfo } from '../../src/api/status-response.ts'
import { buildJoinInvitation, replaceDeadSeeds } from '../../src/cli/up/invitation.ts'
import {
  commandToChangeSetting,
  planSettings,
  type UpCommandPlan,
  type UpCommandRequest,
} from '../../src/cli/up/plan.ts'
import { encodeInvitation, parseInvitation } from '../../src/config/invitation.ts'
import type { RawSettingValues } from '../../src/config/source.ts'
import { parsePrefix } from '../../src/core/ip/prefix.ts'
import { settingsSchema } from '../all-features.ts'
import { healthyView, parseAddressOrThrow } from './fake-agent.ts'
import { runCliProcess } from './run.ts'

const key = '12'.repeat(32)
const invitation: RawSettingValues = new Map([
  ['clusterKey', [key]],
  ['pool', ['10.200.0.0/14', 'fd00:5::/48']],
  ['prefixLength', ['24', '64']],
  ['seed', ['10.0.1.71']],
])
const word = encodeInvitation(invitation)

let directory: string
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'starling-up-'))
})
afterEach(() => rmSync(directory, { recursive: true }))

const places = () => ({
  STARLING_CONFIG: join(directory, 'starling.yaml'),
  STARLING_STATE_DIR: directory,
  STARLING_SOCKET: join(directory, 'none.sock'),
})
const plan = (request: Partial<UpCommandRequest> = {}): UpCommandPlan =>
  planSettings({
    schema: settingsSchema,
    args: [],
    commandFlags: [],
    env: {},
    invitation: undefined,
    usedPrefixes: [],
    ...request,
    serviceEnv: { ...places(), ...request.serviceEnv },
  })
const poolOf = ({ config }: UpCommandPlan) => config.pools[0]?.prefix.text

function applied(request?: Partial<UpCommandRequest>): UpCommandPlan {
  const made = plan(request)
  for (const [path, text] of made.filesToCreate) writeFileSync(path, text, { mode: 0o600 })
  return made
}

describe('an invitation', () => {
  it('survives quotes, line breaks and the rest of its line', () => {
    for (const text of [
      `"${word}"\r\n`,
      word.replace(/.{40}/g, '$&\n  '),
      `starling up --join ${word}`,
    ])
      assert.deepEqual(parseInvitation(settingsSchema, text), invitation)
  })

  it('brings allowFrom to the next host, and tells none from any', () => {
    const allowedAfter = (...args: string[]) => {
      const made = parseInvitation(
        settingsSchema,
        buildJoinInvitation(plan({ args }), ['10.0.1.70'], []),
      )
      assert.ok(typeof made !== 'string')
      return plan({ invitation: made }).config.firewall?.allowFrom?.map(({ text }) => text)
    }
    assert.deepEqual(allowedAfter(), [])
    assert.equal(allowedAfter('--allow-from', 'any'), undefined)
    assert.deepEqual(allowedAfter('--allow-from', 'none'), [])
    assert.deepEqual(allowedAfter('--allow-from', '10.9.0.0/24,10.9.0.7/32,2001:db8::/32'), [
      '10.9.0.0/24',
      '2001:db8::/32',
    ])
    assert.throws(() => allowedAfter('--allow-from', 'none,10.9.0.0/24'), /both none and another/)
  })

  it('carries allowFrom as a plain field, also after a second up', () => {
    const allowFromIn = (made: UpCommandPlan) => {
      const body = buildJoinInvitation(made, ['10.0.1.70'], []).replace(/^.*:|.{8}$/g, '')
      return JSON.parse(Buffer.from(body, 'base64url').toString()).allowFrom
    }
    assert.deepEqual(allowFromIn(plan({ args: ['--allow-from', 'any'] })), ['any'])
    assert.deepEqual(allowFromIn(applied()), ['none'])
    const again = plan()
    assert.equal(again.filesToCreate.size, 0)
    assert.deepEqual(allowFromIn(again), ['none'])
  })

  it('of 0.5.0 may have a line feed after its JSON', () => {
    const body = Buffer.from('{"seed":["10.0.1.70"]}\n').toString('base64url')
    const text = `starling-invitation:${body}${crc32(body).toString(16).padStart(8, '0')}`
    assert.deepEqual(parseInvitation(settingsSchema, text), new Map([['seed', ['10.0.1.70']]]))
  })

  it('without allowFrom closes the containers, and so does a seed; any is stored', () => {
    const allowFromOf = (request: Partial<UpCommandRequest>) =>
      plan(request).config.firewall?.allowFrom
    assert.deepEqual(allowFromOf({ invitation }), [])
    assert.deepEqual(allowFromOf({ args: ['--seed', '10.0.1.71', '--cluster-key', key] }), [])
    const settings = [...applied({ args: ['--allow-from', 'any'] }).filesToCreate.values()].at(-1)
    assert.match(settings ?? '', /allowFrom:\s+(- |\[)?"?any/)
    assert.equal(allowFromOf({}), undefined)
    assert.equal(allowFromOf({ args: ['--allow-from', 'any'] }), undefined)
  })

  it('is refused wherever it is cut or changed', () => {
    for (let at = 0; at < word.length; at += 1) {
      assert.match(String(parseInvitation(settingsSchema, word.slice(0, at))), /copy it whole/)
      assert.match(
        String(
          parseInvitation(
            settingsSchema,
            [...word].with(at, word[at] === 'a' ? 'b' : 'a').join(''),
          ),
        ),
        /copy it whole/,
      )
    }
  })

  it('names other nodes in place of seeds that have left, but none that is down or behind NAT', async () => {
    const [self, second, down] = healthyView().nodes
    assert.ok(self && second && down)
    const nodes = [self, second, down].map(toPeerInfo)
    const kept = ['10.0.1.72:7871', '10.0.1.70']
    assert.deepEqual(await replaceDeadSeeds(kept, nodes), kept)
    assert.deepEqual(await replaceDeadSeeds([], nodes), [])
    const left = ['10.0.1.8', '10.0.1.9']
    assert.deepEqual(await replaceDeadSeeds(left, nodes), ['10.0.1.71'])
    const nat = { outside: parseAddressOrThrow('203.0.113.7'), site: 1 }
    const hidden = toPeerInfo({ ...second, record: { ...second.record, nat } })
    assert.deepEqual(await replaceDeadSeeds(left, [hidden]), [])
  })

  it('cannot set paths or listeners', () => {
    assert.match(
      String(parseInvitation(settingsSchema, encodeInvitation(new Map([['stateDir', ['/etc']]])))),
      /does not share/,
    )
  })

  it('comes from a flag, a file or the environment', async () => {
    const file = join(directory, 'invitation')
    writeFileSync(file, `\uFEFF${word}\r\n`, 'utf16le')
    for (const [args, env] of [
      [['--join', word], {}],
      [['--join-file', file], {}],
      [[], { STARLING_JOIN: word }],
    ] as const) {
      const { out, err } = await runCliProcess(['up', '--dry-run', ...args], {
        ...places(),
        ...env,
        PATH: '',
        DOCKER_HOST: `unix://${file}`,
      })
      assert.match(out, /pool 10\.200\.0\.0\/14 divided into \/24/, err)
    }
    assert.deepEqual(readdirSync(directory), ['invitation'])
  })

  for (const [what, args, line] of [
    ['cut off', ['--join', word.slice(0, -3)], /damaged or cut off/],
    ['empty', ['--join', ''], /starts with/],
    ['without its flag', [word], /after --join/],
    ['a join token', ['--join', 'starling-token:abc'], /--join-token TOKEN/],
    ['in a missing file', ['--join-file', '/nonexistent'], /cannot read/],
  ] as const) {
    it(`gets one line without the secret if it is ${what}`, async () => {
      const { code, out, err } = await runCliProcess(['up', '--dry-run', ...args], places())
      assert.deepEqual([code, out, err.split('\n').length], [2, '', 2])
      assert.match(err, line)
      assert.ok(!err.includes(word.slice(30, 60)))
    })
  }
})

describe('the settings', () => {
  for (const [name, request] of Object.entries({
    'a new cluster': { args: ['--cluster', '007', '--watch-ms', '2s', '--masquerade=false'] },
    'an invited host': { invitation },
    'two pools with one length': {
      args: ['--pool', '10.200.0.0/14,fd00:5::/48', '--prefix-length', '24'],
    },
    'an invited host that repeats one length': {
      invitation: new Map(invitation).set('prefixLength', ['24', '58']),
      args: ['--prefix-length', '24'],
    },
    'values in another notation': {
      args: [
        ...['--pool', 'FD00:0005::/48', '--mtu', '01400', '--discover', '--open-forward=TRUE'],
        ...['--docker-plugin', 'none', '--bridge', 'none', '--next-hop', 'FD00:0:0::1'],
        ...['--name', 'n'.repeat(80), '--cluster-key', 'AB'.repeat(32), '--accept-prefixes='],
        ...['--reserve', '+10', '--cluster-key-accept', 'CD'.repeat(32), '--reclaim-after', '2d'],
      ],
    },
  })) {
    it(`of ${name} are read back as planned, and written once`, () => {
      const first = applied(request)
      assert.match(first.config.clusterKey ?? '', /^[0-9a-f]{64}$/)
      // The key has moved into a file meanwhile.
      const planned = { ...first.config, clusterKeyFile: [...first.filesToCreate.keys()][0] }
      for (const again of [plan(request), plan()])
        assert.deepEqual([again.config, again.filesToCreate.size], [planned, 0])
    })
  }

  it('keep their prefix length when the pool in the file is widened', () => {
    const { path = '', filesToCreate } = applied()
    writeFileSync(path, filesToCreate.get(path)?.replace('10.48.0.0/12', '10.32.0.0/11') ?? '')
    assert.deepEqual([poolOf(plan()), plan().config.pools[0]?.subnetLength], ['10.32.0.0/11', 22])
  })

  it('get a pool that is clear of used networks, but not of default routes', () => {
    const among = (...texts: string[]) =>
      plan({ usedPrefixes: texts.flatMap((text) => parsePrefix(text) ?? []) })
    assert.equal(poolOf(among('0.0.0.0/0', '0.0.0.0/1')), '10.48.0.0/12')
    assert.equal(poolOf(among('10.0.0.0/8')), '100.80.0.0/12')
    assert.throws(() => among('10.0.0.0/8', '100.64.0.0/10', '198.18.0.1/32'), /--pool/)
  })

  it('do not fix the tiny subnets of a pool that may be a typo', () => {
    const written = (pool: string) =>
      [...plan({ args: ['--pool', pool] }).filesToCreate.values()].join()
    assert.match(written('10.48.0.0/12'), /^prefixLength/m)
    assert.match(written('10.48.0.0/17'), /^prefixLength/m)
    assert.doesNotMatch(written('10.48.0.0/21'), /^prefixLength/m)
  })

  it('refuse what contradicts the file, the service or the invitation', () => {
    assert.throws(
      () => plan({ invitation, args: ['--pool', '10.9.0.0/16'] }),
      /invitation differs in pool/,
    )
    assert.throws(
      () => plan({ invitation, serviceEnv: { STARLING_POOL: '10.9.0.0/16' } }),
      /default.starling differs in pool/,
    )
    applied()
    assert.throws(() => plan({ invitation }), /yaml differs in clusterKey and pool/)
    assert.throws(() => plan({ args: ['--mtu', '1400'] }), /yaml differs in mtu/)
    for (const lengths of ['24', '22,64'])
      assert.throws(() => plan({ args: ['--prefix-length', lengths] }), /differs in prefixLength/)
  })

  it('get neither key nor pool for a cluster that exists, which is open only by a word', () => {
    const requests = (word: string[], variables = {}): Partial<UpCommandRequest>[] => [
      { args: ['--seed', 'h1', ...word] },
      { serviceEnv: { STARLING_SEED: 'h1', STARLING_CONFIG: '', ...variables } },
    ]
    for (const request of requests([]))
      assert.throws(() => plan(request), /nothing was changed: .*anybody could join.*admit.anyone/i)
    const plans = requests(['--admit-anyone'], { STARLING_ADMIT_ANYONE: 'true' }).map(plan)
    writeFileSync(join(directory, 'own'), '')
    assert.throws(plan, /an agent with unknown settings has run/)
    for (const each of [...plans, plan({ args: ['--pool', '172.16.0.0/12', '--admit-anyone'] })])
      assert.deepEqual([each.config.clusterKey, poolOf(each)], [undefined, '172.16.0.0/12'])
  })

  it('never drop a join token, or take --dry-run=true for a real run', () => {
    const args = ['--join-token', 'starling-token:abc']
    assert.throws(() => plan({ args }), /add --join/)
    assert.throws(
      () => plan({ args: ['--dry-run=true'], commandFlags: ['--dry-run'] }),
      /takes no value/,
    )
    applied()
    assert.throws(() => plan({ args }), /differs in joinToken/)
  })

  it('require encryption for a bare --encrypt, and never ignore that in an invitation', () => {
    const modes = [['--encrypt'], ['--encrypt', '--port', '7000'], ['--encrypt', 'on'], []]
    assert.deepEqual(
      modes.map((args) => plan({ args }).config.encryption?.isRequired),
      [true, true, false, undefined],
    )
    applied({ invitation })
    assert.throws(
      () => plan({ invitation: new Map([...invitation, ['encrypt', ['required']]]) }),
      /differs in encrypt/,
    )
  })

  for (const args of [[], ['--encrypt', 'off']]) {
    it(`can be changed with the printed command after up ${args.join(' ')}`, async () => {
      const serviceEnv = { STARLING_CONFIG: join(directory, "the host's.yaml") }
      const command = commandToChangeSetting(
        applied({ invitation, args, serviceEnv }),
        'starling',
        ['encrypt', 'required'],
      )
      const { code, err } = await runCliProcess(command.split(' ').slice(1), {
        ...places(),
        ...serviceEnv,
      })
      assert.equal(code, 0, err)
      const newer: RawSettingValues = new Map([...invitation, ['encrypt', ['required']]])
      for (const again of [invitation, newer])
        assert.equal(plan({ invitation: again, serviceEnv }).config.encryption?.isRequired, true)
    })
  }

  it('keep the key of an interrupted run', () => {
    const { config } = applied()
    rmSync(places().STARLING_CONFIG)
    assert.throws(() => plan({ invitation }), /cluster.key differs in clusterKey/)
    assert.deepEqual(applied().config, config)
  })
})
