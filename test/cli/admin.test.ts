/** Tests `starling admin` on the operator's machine, and how an agent receives what it prints. */

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { loadOperatorKey } from '../../src/cli/operator-key.ts'
import {
  createCredentialVerifier,
  parseCredentials,
  parseJoinToken,
  parseOperatorKey,
} from '../../src/wire/credential.ts'
import { testNode } from '../core/fixtures.ts'
import { textEncodings } from '../wire/files/text-encodings.ts'
import { type FakeAgent, startFakeAgent } from './fake-agent.ts'
import { runCliProcess } from './run.ts'

const node = testNode(1).id
const directory = mkdtempSync(join(tmpdir(), 'starling-admin-'))
const office = join(directory, 'office')
let operatorKey: Uint8Array
before(async () => {
  const { code, out, err } = await runCliProcess([
    'admin',
    'init',
    '--dir',
    office,
    '--cluster',
    'blue',
  ])
  assert.equal(code, 0, err)
  const written = /operatorKey: (\S+)/.exec(out)?.[1] ?? ''
  const key = parseOperatorKey(written)
  assert.ok(key, out)
  operatorKey = key
})
after(() => rmSync(directory, { recursive: true }))

async function sign(...words: readonly string[]): Promise<string> {
  const { code, out, err } = await runCliProcess(['admin', ...words, '--dir', office])
  assert.equal(code, 0, err)
  return out
}

function readOne(written: string) {
  const [bytes] = parseCredentials(written) ?? []
  assert.ok(bytes)
  const credential = createCredentialVerifier([operatorKey])(bytes)
  assert.ok(typeof credential === 'object', String(credential))
  return credential
}

describe('starling admin', () => {
  it('creates a key once, readable only by its owner', async () => {
    const file = join(office, 'key')
    assert.equal(statSync(file).mode & 0o777, 0o600)
    assert.equal(statSync(office).mode & 0o777, 0o700)
    const kept = readFileSync(file)
    const again = await runCliProcess(['admin', 'init', '--dir', office])
    assert.equal(again.code, 1)
    assert.match(again.err, /already has an operator key/)
    assert.deepEqual(readFileSync(file), kept)
  })

  it('signs what it is told about a node', async () => {
    const prefixes = ['--prefix', '172.16.4.0/22', 'fd00:1::/64']
    const announce = ['--announce', '10.9.0.0/16,10.8.0.0/16']
    const credential = readOne(
      await sign('admit', node, '--name', 'h7', ...prefixes, ...announce, '--until', '2999-01-31'),
    )
    assert.ok(credential.kind === 'certificate')
    assert.deepEqual(
      [credential.node, credential.name, credential.cluster, credential.notAfterMs],
      [node, 'h7', 'blue', Date.UTC(2999, 0, 31)],
    )
    assert.deepEqual(
      credential.pinned.map(({ text }) => text),
      ['172.16.4.0/22', 'fd00:1::/64'],
    )
    assert.deepEqual(
      credential.announce.map(({ text }) => text),
      ['10.9.0.0/16', '10.8.0.0/16'],
    )
  })

  it('signs with rising serial numbers, so that a revocation ends earlier certificates', async () => {
    const first = readOne(await sign('admit', node, '--name', 'h7'))
    const out = readOne(await sign('revoke', node))
    const second = readOne(await sign('admit', node, '--name', 'h7'))
    assert.ok(out.kind === 'revocation' && out.subject === node)
    assert.ok(first.serial < out.serial && out.serial < second.serial)
  })

  it('creates as many tokens as it is asked for', async () => {
    const written = await sign('token', '--count', '3', '--name-pattern', 'h*', '--until', '2d')
    const tokens = written.trim().split('\n').map(parseJoinToken)
    assert.equal(new Set(tokens.map((token) => token?.keys.id)).size, 3)
    for (const token of tokens) {
      assert.equal(token?.grant.names, 'h*')
      const inMs = (token?.grant.notAfterMs ?? 0) - Date.now()
      assert.ok(inMs > 1.9 * 86_400_000 && inMs <= 2 * 86_400_000)
    }
  })

  it('shows the contents of a file, and refuses files without any', async () => {
    const file = join(directory, 'papers')
    const written = [
      await sign('admit', node, '--name', 'h7', '--prefix', '172.16.4.0/22'),
      await sign('revoke', node),
      await sign('token'),
    ]
    writeFileSync(file, written.join(''))
    const { code, out } = await runCliProcess(['admin', 'show', file])
    assert.equal(code, 0)
    assert.match(
      out,
      /certificate +12D3.*\nname +h7\ncluster +blue\nserial +\d+\nsubnet +172\.16\.4\.0\/22/,
    )
    assert.match(out, /revocation +12D3/)
    assert.match(out, /token +12D3.*\nname +\*/)
    writeFileSync(file, 'nothing\n')
    assert.equal((await runCliProcess(['admin', 'show', file])).code, 1)
    assert.match((await runCliProcess(['admin', 'show', '/nowhere'])).err, /cannot read/)
  })

  it('prints what it wrote as JSON', async () => {
    for (const [words, kind] of [
      [['admit', node, '--name', 'h7'], 'certificate'],
      [['revoke', node], 'revocation'],
      [['token', '--count', '2'], 'token'],
    ] as const) {
      const file = join(directory, `${kind}.json`)
      await sign(...words, '--json', '--out', file)
      const { papers: credentials } = JSON.parse(
        (await runCliProcess(['admin', 'show', file, '--json'])).out,
      )
      const count = kind === 'token' ? 2 : 1
      assert.deepEqual(
        credentials.map((credential: { kind: string }) => credential.kind),
        Array(count).fill(kind),
      )
    }
  })

  it('reads keys and certificates, however they were saved', async () => {
    const key = readFileSync(join(office, 'key'), 'utf8')
    for (const [way, save] of textEncodings) {
      const copy = mkdtempSync(join(directory, 'copy-'))
      writeFileSync(join(copy, 'key'), save(key.replaceAll('\n', ' \n')))
      const operator = await loadOperatorKey(copy)
      assert.ok(typeof operator === 'object', `${way}: ${operator}`)
    }
    const file = join(directory, 'saved')
    const { paper: credential } = JSON.parse(await sign('revoke', node, '--json'))
    for (const text of [`\uFEFF# by Windows\r\n${credential}\r\n`, `"${credential}"\n`]) {
      writeFileSync(file, text, 'utf16le')
      assert.match((await runCliProcess(['admin', 'show', file])).out, /revocation +12D3/)
    }
    writeFileSync(file, '')
    assert.match((await runCliProcess(['admin', 'show', file])).err, /is empty/)
  })

  it('overwrites no file, and creates files that only their owner can read', async () => {
    const file = join(directory, 'out')
    await sign('token', '--out', file)
    assert.equal(statSync(file).mode & 0o777, 0o600)
    const again = await runCliProcess(['admin', 'token', '--dir', office, '--out', file])
    assert.equal(again.code, 1)
  })

  for (const [what, words, pattern] of [
    ['an id of nobody', ['admit', 'h7', '--name', 'h7'], /is not a node id/],
    ['a name that is none', ['admit', node, '--name', 'h 7'], /is not a node name/],
    ['a prefix that is none', ['admit', node, '--name', 'h', '--prefix', 'x'], /is not a prefix/],
    [
      'two subnets of one family',
      ['admit', node, '--name', 'h', '--prefix', '10.0.0.0/24', '10.0.1.0/24'],
      /one subnet per family/,
    ],
    [
      'a time that is over',
      ['admit', node, '--name', 'h', '--until', '2001-01-01'],
      /is not a time in the future/,
    ],
    ['a revocation of nobody', ['revoke', 'h7'], /is not the id/],
  ] as const) {
    it(`refuses ${what}`, async () => {
      const { code, err } = await runCliProcess(['admin', ...words, '--dir', office])
      assert.equal(code, 2, err)
      assert.match(err, pattern)
    })
  }

  it('says how to create a missing key', async () => {
    const words = ['admin', 'revoke', node, '--dir', join(directory, 'nowhere')]
    assert.match((await runCliProcess(words)).err, /starling admin init/)
  })
})

describe('starling admin install', () => {
  let agent: FakeAgent
  before(async () => {
    agent = await startFakeAgent()
  })
  after(() => agent.stop())

  it("gives the file's contents to the agent, and prints its answer", async () => {
    const file = join(directory, 'paper')
    const { paper: credential } = JSON.parse(await sign('admit', node, '--name', 'h7', '--json'))
    for (const written of [`${credential}\n`, JSON.stringify({ paper: credential })]) {
      writeFileSync(file, written)
      const { code, out } = await runCliProcess([
        'admin',
        'install',
        file,
        '--socket',
        agent.socket,
      ])
      assert.equal(code, 0)
      assert.match(out, /did install/)
      const command = agent.commands.at(-1)
      assert.ok(command?.type === 'install')
      assert.deepEqual(command.credentials, parseCredentials(credential))
    }
  })

  it('asks no agent about a file without certificates', async () => {
    const file = join(directory, 'none')
    writeFileSync(file, '# nothing\n')
    const { code, err } = await runCliProcess(['admin', 'install', file, '--socket', agent.socket])
    assert.equal(code, 2)
    assert.match(err, /holds neither a certificate nor a revocation/)
  })
})
