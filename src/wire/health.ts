/** Signs and reads the health reports of nodes. */

import { sign } from 'node:crypto'
import { levelsBySeverity } from '../core/codes/code.ts'
import {
  type HealthReport,
  type HealthReportCodec,
  healthReportLimits,
  type ProblemWithMessage,
} from '../core/vocabulary/health.ts'
import { decodeEnvelope, encodeEnvelope } from './body.ts'
import { pack, unpack } from './packing.ts'
import {
  expectBoolean,
  expectList,
  expectMap,
  expectNonNegativeInteger,
  expectString,
  expectTuple,
  throwMalformed,
} from './shape.ts'
import type { KeyPair } from './signature.ts'
import { SignerIdentity, verifySignature } from './signer-identity.ts'

export const createHealthReportCodec = (
  keys: KeyPair,
  describe: HealthReportCodec['describe'],
): HealthReportCodec => ({
  describe,
  sign(report) {
    const payload = pack(packReport(report))
    const signature = sign(null, payload, keys.privateKey)
    return encodeEnvelope({ payload, publicKey: keys.publicKey, signature })
  },
  verify(envelope) {
    try {
      const { payload, publicKey, signature } = decodeEnvelope(envelope)
      const author = new SignerIdentity(publicKey)
      const report = { node: author.id, ...decodeReport(unpack(payload)) }
      return verifySignature(payload, author, signature) ? report : undefined
    } catch {
      // A malformed report is treated as no response from the node.
      return undefined
    }
  },
})

/**
 * The signed payload of a health report. It includes `kind`, so that a report cannot be passed off as a node record,
 * which is signed with the same key.
 */
const packReport = ({ query, convergence, problems, problemCount }: HealthReport) => ({
  protocol: 1,
  kind: 'health',
  query,
  convergence: [
    convergence.claimed,
    convergence.digestsEqual,
    convergence.kernelEqual,
    convergence.pathsTested,
    convergence.converged,
  ],
  problems: problems.map(({ code, level, message, fix }) => [code, level, message, fix]),
  problemCount,
})

function decodeReport(value: unknown): Omit<HealthReport, 'node'> {
  const fields = expectMap(value, 'a report')
  if (fields.kind !== 'health') return throwMalformed('it is not a health report')
  const flags = expectTuple(fields.convergence, 16, 'convergence')
  const flagAt = (index: number) => expectBoolean(flags[index], 'a part of convergence')
  const problems = expectList(
    fields.problems,
    healthReportLimits.problems,
    'problems',
    decodeProblem,
  )
  return {
    query: expectString(fields.query, 32, 'a query'),
    convergence: {
      claimed: flagAt(0),
      digestsEqual: flagAt(1),
      kernelEqual: flagAt(2),
      pathsTested: flagAt(3),
      converged: flagAt(4),
    },
    problems,
    problemCount: Math.max(
      problems.length,
      expectNonNegativeInteger(fields.problemCount, 'a count'),
    ),
  }
}

function decodeProblem(value: unknown): ProblemWithMessage {
  const [code, level, message, fix] = expectTuple(value, 16, 'a problem')
  return {
    code: expectString(code, 64, 'a code'),
    level: levelsBySeverity.find((known) => known === level) ?? 'warn',
    message: expectString(message, healthReportLimits.textLength, 'a message'),
    fix: expectString(fix, healthReportLimits.textLength, 'a fix'),
  }
}
