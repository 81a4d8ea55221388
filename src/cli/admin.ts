/** Creates, shows and installs the operator's credentials. The private key never leaves the operator's machine. */

import { randomBytes } from 'node:crypto'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import {
  type Certificate,
  credentialLimits,
  type Revocation,
} from '../core/admission/credential.ts'
import { type Prefix, parsePrefix } from '../core/ip/prefix.ts'
import { toPrintable } from '../core/text/printable.ts'
import {
  createCredentialVerifier,
  createJoinToken,
  formatCredential,
  formatJoinToken,
  formatOperatorKey,
  type JoinToken,
  parseCredentials,
  parseJoinToken,
  signCertificate,
  signRevocation,
} from '../wire/credential.ts'
import { parseCredentialFileLines } from '../wire/files/credentials.ts'
import { isNodeId, keyPairFromSeed, nodeIdOf } from '../wire/signature.ts'
import { loadOperatorKey, type OperatorSigningKey, parseFutureTime } from './operator-key.ts'
import {
  CommandError,
  type CommonOptions,
  callAndPrint,
  exitCode,
  printableMessageOf,
  printJson,
  reportFailure,
} from './session.ts'

interface Offline {
  readonly json?: true
}

interface Signing extends Offline {
  readonly dir: string
  readonly out?: string
}

export interface InitOperatorKeyOptions extends Offline {
  readonly dir: string
  readonly cluster: string
}

export interface AdmitNodeOptions extends Signing {
  readonly name: string
  readonly prefix?: readonly string[]
  readonly announce?: readonly string[]
  readonly until?: string
}

export interface JoinTokenOptions extends Signing {
  readonly count: number
  readonly until?: string
  readonly namePattern: string
}

const namePattern = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/

export async function initOperatorKey(options: InitOperatorKeyOptions): Promise<number> {
  const { dir, cluster } = options
  if (!namePattern.test(cluster)) throw usage(`${cluster} is not a cluster name`)
  const seed = randomBytes(32)
  const key = formatOperatorKey(keyPairFromSeed(seed).publicKey)
  const file = join(dir, 'key')
  try {
    await mkdir(dir, { recursive: true, mode: 0o700 })
    await writeFile(file, printKey({ cluster, key, seed }), { flag: 'wx', mode: 0o600 })
  } catch (thrown) {
    const isThere = (thrown as NodeJS.ErrnoException).code === 'EEXIST'
    const message = isThere
      ? `${dir} already has an operator key, which is kept: name another directory with --dir`
      : `cannot write ${file}: ${String(thrown)}`
    return reportFailure(options, isThere ? 'exists' : 'unwritable', message)
  }
  if (options.json)
    printJson({
      /** The operator's public key. Use it as the `operatorKey` setting on every host. */
      operatorKey: key,
      /** Cluster whose nodes the key admits. */
      cluster,
      /** Path of the private key. */
      file,
    })
  else {
    console.log(`operator key of cluster ${cluster}: ${file}`)
    console.log('keep it off the hosts of the cluster, and keep a copy. Configure on every host:')
    console.log(`  operatorKey: ${key}`)
  }
  return exitCode.fine
}

const printKey = (of: { cluster: string; key: string; seed: Uint8Array }): string =>
  [
    'starling operator key 1',
    "# The private key of the cluster's operator. Keep it off the hosts of the cluster.",
    `cluster ${of.cluster}`,
    `public ${of.key}`,
    `seed ${Buffer.from(of.seed).toString('hex')}`,
    '',
  ].join('\n')

export async function admitNode(node: string, options: AdmitNodeOptions): Promise<number> {
  if (!isNodeId(node)) throw usage(`${node} is not a node id`)
  const { name } = options
  if (!namePattern.test(name)) throw usage(`${name} is not a node name`)
  const pinned = prefixesOf(options.prefix)
  const announce = prefixesOf(options.announce)
  if (new Set(pinned.map(({ family }) => family)).size < pinned.length) {
    throw usage('a node has one subnet per family: give --prefix once for each')
  }
  if (announce.length > credentialLimits.announce)
    throw usage(`a certificate holds at most ${credentialLimits.announce} prefixes`)
  return signing(options, (operator, serial, notAfterMs) => {
    const { cluster, keys } = operator
    const content = { cluster, serial, node, name, pinned, announce, notAfterMs }
    const bytes = signCertificate(content, keys)
    const lines = [
      `# certificate of ${name} (${node}), cluster ${cluster}`,
      formatCredential(bytes),
    ]
    return {
      lines,
      json: {
        /** Always `certificate`. */
        kind: 'certificate',
        /** Id of the node. */
        node,
        /** Name of the node. */
        name,
        /**
         * Serial number, which increases each time the operator signs a certificate, a revocation or a batch of
         * tokens.
         */
        serial,
        /** The certificate, for `starling admin install`. */
        paper: formatCredential(bytes),
      },
    }
  })
}

export async function revokeCredential(id: string, options: Signing): Promise<number> {
  if (!isNodeId(id)) throw usage(`${id} is not the id of a node or a token`)
  return signing(options, ({ cluster, keys }, serial) => {
    const bytes = signRevocation({ cluster, serial, subject: id }, keys)
    const lines = [`# revocation of ${id}, cluster ${cluster}`, formatCredential(bytes)]
    return {
      lines,
      json: {
        /** Always `revocation`. */
        kind: 'revocation',
        /** Id of the node or the join token. */
        subject: id,
        /**
         * Serial number, which increases each time the operator signs a certificate, a revocation or a batch of
         * tokens.
         */
        serial,
        /** The revocation, for `starling admin install`. */
        paper: formatCredential(bytes),
      },
    }
  })
}

export async function createJoinTokens(options: JoinTokenOptions): Promise<number> {
  const { count, namePattern: names } = options
  if (!/^[A-Za-z0-9._*-]{1,64}$/.test(names))
    throw usage(`${names} is not a name pattern: use letters, digits, . _ - and *`)
  return signing(options, ({ cluster, keys }, serial, notAfterMs) => {
    const grant = { cluster, serial, names, notAfterMs }
    const made = Array.from({ length: count }, () => createJoinToken(grant, keys, randomBytes(32)))
    const json = made.map((each) => ({
      /** Id of the token, for `starling admin revoke`. */
      id: nodeIdOf(each.keys.publicKey),
      /** The token itself, which is secret. */
      token: formatJoinToken(each),
    }))
    return {
      lines: made.map(formatJoinToken),
      json: {
        /** Always `tokens`. */
        kind: 'tokens',
        /**
         * Serial number, which increases each time the operator signs a certificate, a revocation or a batch of
         * tokens.
         */
        serial,
        /** The new tokens. */
        tokens: json,
      },
    }
  })
}

export async function showCredentials(file: string, options: Offline): Promise<number> {
  const lines = await linesIn(file)
  if (lines.length === 0) return reportFailure(options, 'malformed', `${file} is empty`)
  const shown: Shown[] = []
  const read = createCredentialVerifier([])
  for (const line of lines) {
    if (line.startsWith('#')) continue
    const made = parseJoinToken(line)
    const [bytes] = parseCredentials(line) ?? []
    const credential = bytes && read(bytes)
    if (made) shown.push(shownToken(made))
    else if (typeof credential === 'object') shown.push(shownCredential(credential))
    else {
      const why =
        credential === undefined ? 'is neither a certificate, a revocation nor a token' : credential
      return reportFailure(options, 'malformed', `a line of ${file} is refused: ${why}`)
    }
  }
  if (options.json)
    printJson({
      /** The credentials in the file, in order. */
      papers: shown,
    })
  else for (const each of shown) console.log(shownText(each))
  return exitCode.fine
}

export async function installCredentials(file: string, shared: CommonOptions): Promise<number> {
  const lines = await linesIn(file)
  const credentials = parseCredentials(lines.join('\n'))
  if (!credentials || credentials.length === 0)
    throw usage(
      `${file} holds neither a certificate nor a revocation: give it what starling admin admit or revoke printed`,
    )
  return callAndPrint(shared, 'InstallCertificate', { papers: credentials }, printableMessageOf)
}

interface Shown {
  /** `certificate`, `revocation` or `token`. */
  readonly kind: 'certificate' | 'revocation' | 'token'
  /** Cluster that the credential is valid for. */
  readonly cluster: string
  /** Serial number, which increases each time the operator signs a certificate, a revocation or a batch of tokens. */
  readonly serial: number
  /** Id of the node or the token. */
  readonly id: string
  /** Name of the node. For a token: a pattern of names. */
  readonly name: string
  /** Subnets that the node must claim. */
  readonly prefixes: readonly string[]
  /** Prefixes that the node may announce in addition to its own subnets. */
  readonly announce: readonly string[]
  /** When the credential expires. */
  readonly until: string
  /** If the node created its certificate from a join token, the id of that token. */
  readonly token: string
}

const plain = { name: '', prefixes: [], announce: [], until: '', token: '' } as const

function shownCredential(credential: Certificate | Revocation): Shown {
  const { kind, cluster, serial } = credential
  if (kind === 'revocation') return { ...plain, kind, cluster, serial, id: credential.subject }
  const { node: id, name, pinned, announce, notAfterMs, token: by = '' } = credential
  return {
    kind,
    cluster,
    serial,
    id,
    name,
    prefixes: pinned.map((prefix) => prefix.text),
    announce: announce.map((prefix) => prefix.text),
    until: timeText(notAfterMs),
    token: by,
  }
}

function shownToken({ keys, grant }: JoinToken): Shown {
  const { cluster, serial, names: name, notAfterMs } = grant
  const until = timeText(notAfterMs)
  return { ...plain, kind: 'token', cluster, serial, id: nodeIdOf(keys.publicKey), name, until }
}

function shownText(shown: Shown): string {
  const facts: readonly (readonly [string, string])[] = [
    [shown.kind, shown.id],
    ['name', shown.name],
    ['cluster', shown.cluster],
    ['serial', `${shown.serial}`],
    ['subnet', shown.prefixes.join(', ')],
    ['announces', shown.announce.join(', ')],
    ['until', shown.until],
    ['by token', shown.token],
  ]
  return facts
    .filter(([, value]) => value !== '')
    .map(([label, value]) => `${label.padEnd(12)}${toPrintable(value)}`)
    .join('\n')
}

function timeText(ms: number | undefined): string {
  if (ms === undefined) return ''
  const time = new Date(ms)
  return Number.isNaN(time.getTime()) ? `${ms}` : time.toISOString()
}

async function signing(
  options: Signing & { readonly until?: string },
  make: (
    operator: OperatorSigningKey,
    serial: number,
    notAfterMs: number | undefined,
  ) => { lines: readonly string[]; json: object },
): Promise<number> {
  const notAfterMs = options.until === undefined ? undefined : parseFutureTime(options.until)
  if (options.until !== undefined && notAfterMs === undefined)
    throw usage(
      `${options.until} is not a time in the future: write a date (2027-01-31) or a time from now (12h, 90d)`,
    )
  const operator = await loadOperatorKey(options.dir)
  if (typeof operator === 'string') return reportFailure(options, 'no-operator-key', operator)
  const { lines, json } = make(operator, await operator.nextSerial(), notAfterMs)
  const printed = options.json ? `${JSON.stringify(json, null, 2)}\n` : `${lines.join('\n')}\n`
  if (options.out === undefined) process.stdout.write(printed)
  else {
    try {
      // Mode 0600 because the output may contain a secret token. `wx` refuses to overwrite an existing file.
      await writeFile(options.out, printed, { flag: 'wx', mode: 0o600 })
    } catch (thrown) {
      return reportFailure(options, 'unwritable', `cannot write ${options.out}: ${String(thrown)}`)
    }
  }
  return exitCode.fine
}

const prefixesOf = (written: readonly string[] = []): readonly Prefix[] =>
  written
    .flatMap((part) => part.split(','))
    .map((each) => {
      const prefix = parsePrefix(each)
      if (prefix) return prefix
      throw usage(`${each} is not a prefix: write address/length, such as 10.9.0.0/16`)
    })

const usage = (message: string): CommandError => new CommandError('usage', message)

async function linesIn(file: string): Promise<readonly string[]> {
  try {
    return parseCredentialFileLines(
      file === '-' ? await buffer(process.stdin) : await readFile(file),
    )
  } catch {
    throw new CommandError('unreadable', `cannot read ${file}`)
  }
}
