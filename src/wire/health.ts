/** Signs and reads the health reports of nodes. */

import { sign } from 'node:crypto'
import { levelsBySeverity } from '../core/codes/code.ts'
import {
  type DescribedProblem,
  type HealthCodec,
  type HealthReport,
  healthLimits,
} from '../core/health.ts'
import { decodeEnvelope, encodeEnvelope } from './body.ts'
import { pack, unpack } from './packing.ts'
import { fail, flag, list, map, natural, row, text } from './shape.ts'
import { Author, isSigned, type KeyPair } from './signature.ts'

export const healthCodec = (keys: KeyPair, describe: HealthCodec['describe']): HealthCodec => ({
  describe,
  seal(report) {
    const payload = pack(packedReport(report))
    const signature = sign(null, payload, keys.privateKey)
    return encodeEnvelope({ payload, publicKey: keys.publicKey, signature })
  },
  open(envelope) {
    try {
      const { payload, publicKey, signature } = decodeEnvelope(envelope)
      const author = new Author(publicKey)
      const report = { node: author.id, ...reportFrom(unpack(payload)) }
      return isSigned(payload, author, signature) ? report : undefined
    } catch {
      // A malformed report is treated as no response from the node.
      return undefined
    }
  },
})

/** `kind` is signed too, so that a health report cannot be passed off as a record. */
const packedReport = ({ query, convergence, problems, problemCount }: HealthReport) => ({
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

function reportFrom(value: unknown): Omit<HealthReport, 'node'> {
  const fields = map(value, 'a report')
  if (fields.kind !== 'health') return fail('it is not a health report')
  const flags = row(fields.convergence, 16, 'convergence')
  const flagAt = (index: number) => flag(flags[index], 'a part of convergence')
  const problems = list(fields.problems, healthLimits.problems, 'problems', problemFrom)
  return {
    query: text(fields.query, 32, 'a query'),
    convergence: {
      claimed: flagAt(0),
      digestsEqual: flagAt(1),
      kernelEqual: flagAt(2),
      pathsTested: flagAt(3),
      converged: flagAt(4),
    },
    problems,
    problemCount: Math.max(problems.length, natural(fields.problemCount, 'a count')),
  }
}

function problemFrom(value: unknown): DescribedProblem {
  const [code, level, message, fix] = row(value, 16, 'a problem')
  return {
    code: text(code, 64, 'a code'),
    level: levelsBySeverity.find((known) => known === level) ?? 'warn',
    message: text(message, healthLimits.textLength, 'a message'),
    fix: text(fix, healthLimits.textLength, 'a fix'),
  }
}
