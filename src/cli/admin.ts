/** Creates, shows and installs the operator's credentials. The private key never leaves the operator's machine. */

import { randomBytes } from 'node:crypto'
import { mkdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { createNewFileAtomically } from '../adapters/host/atomic-file.ts'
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

interface OfflineCommandOptions {
  readonly json?: true
}

interface SigningOptions extends OfflineCommandOptions {
  readonly dir: string
  readonly out?: string
}

export interface InitOperatorKeyOptions extends OfflineCommandOptions {
  readonly dir: string
  readonly cluster: string
}

export interface NodeCertificateOptions extends SigningOptions {
  readonly name: string
  readonly prefix?: readonly string[]
  readonly announce?: readonly string[]
  readonly until?: string
}

export interface JoinTokenOptions extends SigningOptions {
  readonly count: number
  readonly until?: string
  readonly namePattern: string
}

const namePattern = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/

export async function initOperatorKey(options: InitOperatorKeyOptions): Promise<number> {
  const { dir, cluster } = options
  if (!namePattern.test(cluster)) throw usageError(`${cluster} is not a cluster name`)
  const seed = randomBytes(32)
  const key = formatOperatorKey(keyPairFromSeed(seed).publicKey)
  const file = join(dir, 'key')
  try {
    await mkdir(dir, { recursive: true, mode: 0o700 })
    await createNewFileAtomically(file, formatOperatorKeyFile({ cluster, key, seed }), 0o600)
  } catch (thrown) {
    const alreadyExists = (thrown as NodeJS.ErrnoException).code === 'EEXIST'
    const message = alreadyExists
      ? `${dir} already has an operator key, which is kept: name another directory with --dir`
      : `cannot write ${file}: ${String(thrown)}`
    return reportFailure(options, alreadyExists ? 'exists' : 'unwritable', message)
  }
  if (options.json)
    printJson({
      /** The operator's public key. Use it as the `operatorKey` setting on every host. */
      operatorKey: key,
      /** Name of the cluster that this operator key belongs to. */
      cluster,
      /** Path of the private key. */
      file,
    })
  else {
    console.log(`operator key of cluster ${cluster}: ${file}`)
    console.log('keep it off the hosts of the cluster, and keep a copy. Configure on every host:')
    console.log(`  operatorKey: ${key}`)
  }
  return exitCode.success
}

const formatOperatorKeyFile = (keyFile: {
  cluster: string
  key: string
  seed: Uint8Array
}): string =>
  [
    'starling operator key 1',
    "# The private key of the cluster's operator. Keep it off the hosts of the cluster.",
    `cluster ${keyFile.cluster}`,
    `public ${keyFile.key}`,
    `seed ${Buffer.from(keyFile.seed).toString('hex')}`,
    '',
  ].join('\n')

export async function issueNodeCertificate(
  node: string,
  options: NodeCertificateOptions,
): Promise<number> {
  if (!isNodeId(node)) throw usageError(`${node} is not a node id`)
  const { name } = options
  if (!namePattern.test(name)) throw usageError(`${name} is not a node name`)
  const pinned = parsePrefixArguments(options.prefix)
  const announce = parsePrefixArguments(options.announce)
  if (new Set(pinned.map(({ family }) => family)).size < pinned.length) {
    throw usageError('a node has one subnet per family: give --prefix once for each')
  }
  if (announce.length > credentialLimits.announce)
    throw usageError(`a certificate holds at most ${credentialLimits.announce} prefixes`)
  return runSigningCommand(options, (operator, serial, notAfterMs) => {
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

export async function revokeCredential(id: string, options: SigningOptions): Promise<number> {
  if (!isNodeId(id)) throw usageError(`${id} is not the id of a node or a token`)
  return runSigningCommand(options, ({ cluster, keys }, serial) => {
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
    throw usageError(`${names} is not a name pattern: use letters, digits, . _ - and *`)
  return runSigningCommand(options, ({ cluster, keys }, serial, notAfterMs) => {
    const grant = { cluster, serial, names, notAfterMs }
    const joinTokens = Array.from({ length: count }, () =>
      createJoinToken(grant, keys, randomBytes(32)),
    )
    const json = joinTokens.map((each) => ({
      /** Id of the token, for `starling admin revoke`. */
      id: nodeIdOf(each.keys.publicKey),
      /** The token itself, which is secret. */
      token: formatJoinToken(each),
    }))
    return {
      lines: joinTokens.map(formatJoinToken),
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

export async function showCredentials(
  file: string,
  options: OfflineCommandOptions,
): Promise<number> {
  const lines = await readCredentialLines(file)
  if (lines.length === 0) return reportFailure(options, 'malformed', `${file} is empty`)
  const shown: CredentialSummary[] = []
  const verifyCredential = createCredentialVerifier([])
  for (const line of lines) {
    if (line.startsWith('#')) continue
    const joinToken = parseJoinToken(line)
    const [bytes] = parseCredentials(line) ?? []
    const credential = bytes && verifyCredential(bytes)
    if (joinToken) shown.push(summarizeJoinToken(joinToken))
    else if (typeof credential === 'object') shown.push(summarizeCredential(credential))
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
  else for (const each of shown) console.log(formatCredentialSummary(each))
  return exitCode.success
}

export async function installCredentials(file: string, options: CommonOptions): Promise<number> {
  const lines = await readCredentialLines(file)
  const credentials = parseCredentials(lines.join('\n'))
  if (!credentials || credentials.length === 0)
    throw usageError(
      `${file} holds neither a certificate nor a revocation: give it what starling admin admit or revoke printed`,
    )
  return callAndPrint(options, 'InstallCertificate', { papers: credentials }, printableMessageOf)
}

interface CredentialSummary {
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

const emptySummaryFields = { name: '', prefixes: [], announce: [], until: '', token: '' } as const

function summarizeCredential(credential: Certificate | Revocation): CredentialSummary {
  const { kind, cluster, serial } = credential
  if (kind === 'revocation')
    return { ...emptySummaryFields, kind, cluster, serial, id: credential.subject }
  const { node: id, name, pinned, announce, notAfterMs, token: by = '' } = credential
  return {
    kind,
    cluster,
    serial,
    id,
    name,
    prefixes: pinned.map((prefix) => prefix.text),
    announce: announce.map((prefix) => prefix.text),
    until: formatExpiry(notAfterMs),
    token: by,
  }
}

function summarizeJoinToken({ keys, grant }: JoinToken): CredentialSummary {
  const { cluster, serial, names: name, notAfterMs } = grant
  const until = formatExpiry(notAfterMs)
  return {
    ...emptySummaryFields,
    kind: 'token',
    cluster,
    serial,
    id: nodeIdOf(keys.publicKey),
    name,
    until,
  }
}

function formatCredentialSummary(shown: CredentialSummary): string {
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

function formatExpiry(ms: number | undefined): string {
  if (ms === undefined) return ''
  const time = new Date(ms)
  return Number.isNaN(time.getTime()) ? `${ms}` : time.toISOString()
}

async function runSigningCommand(
  options: SigningOptions & { readonly until?: string },
  sign: (
    operator: OperatorSigningKey,
    serial: number,
    notAfterMs: number | undefined,
  ) => { lines: readonly string[]; json: object },
): Promise<number> {
  const notAfterMs = options.until === undefined ? undefined : parseFutureTime(options.until)
  if (options.until !== undefined && notAfterMs === undefined)
    throw usageError(
      `${options.until} is not a time in the future: write a date (2027-01-31) or a time from now (12h, 90d)`,
    )
  const operator = await loadOperatorKey(options.dir)
  if (typeof operator === 'string') return reportFailure(options, 'no-operator-key', operator)
  const { lines, json } = sign(operator, await operator.allocateSerial(), notAfterMs)
  const printed = options.json ? `${JSON.stringify(json, null, 2)}\n` : `${lines.join('\n')}\n`
  if (options.out === undefined) process.stdout.write(printed)
  else {
    try {
      // Mode 0600 because the output may contain a secret token.
      await createNewFileAtomically(options.out, printed, 0o600)
    } catch (thrown) {
      return reportFailure(options, 'unwritable', `cannot write ${options.out}: ${String(thrown)}`)
    }
  }
  return exitCode.success
}

const parsePrefixArguments = (written: readonly string[] = []): readonly Prefix[] =>
  written
    .flatMap((part) => part.split(','))
    .map((each) => {
      const prefix = parsePrefix(each)
      if (prefix) return prefix
      throw usageError(`${each} is not a prefix: write address/length, such as 10.9.0.0/16`)
    })

const usageError = (message: string): CommandError => new CommandError('usage', message)

async function readCredentialLines(file: string): Promise<readonly string[]> {
  try {
    return parseCredentialFileLines(
      file === '-' ? await buffer(process.stdin) : await readFile(file),
    )
  } catch {
    throw new CommandError('unreadable', `cannot read ${file}`)
  }
}
