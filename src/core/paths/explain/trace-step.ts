/** Types for the steps that a packet takes through one host, as `starling explain` shows them. */

/** The result of one step. `unknown` means that the step could not be checked. */
export type TraceStepVerdict = 'ok' | 'wrong' | 'unknown'

export interface TraceStep {
  readonly code:
    | 'source'
    | 'subnet'
    | 'route'
    | 'forwarding'
    | 'input'
    | 'firewall'
    | 'policy'
    | 'guard'
    | 'nat'
    | 'path'
    | 'lease'
    | 'neighbour'
    | 'reply'
    | 'fast-path'
    | 'resolver'
  readonly verdict: TraceStepVerdict
  readonly message: string
  readonly mend: string
}

export const makeTraceStep = (
  code: TraceStep['code'],
  verdict: TraceStepVerdict,
  message: string,
  fix = '',
): TraceStep => ({
  code,
  verdict,
  message,
  mend: fix,
})

/** The steps that the traced packet takes through one host, in one direction. */
export interface TraceHop {
  readonly direction: 'there' | 'back'
  readonly name: string
  /** Why the host `name` did not answer the request to trace the packet. Empty if it answered. */
  readonly unanswered: string
  readonly steps: readonly Omit<TraceStep, 'code'>[]
}

export interface TraceConclusion {
  readonly verdict: TraceStepVerdict
  readonly message: string
  readonly mend: string
}

/**
 * Sums up a packet trace by reporting its first `wrong` step or, failing that, its first `unknown` step. If it has
 * neither, the verdict is `ok`.
 */
export function concludeTrace(hops: readonly TraceHop[]): TraceConclusion {
  const all = hops.flatMap((hop) => stepsOf(hop).map((step) => ({ hop, step })))
  const found =
    all.find(({ step }) => step.verdict === 'wrong') ??
    all.find(({ step }) => step.verdict === 'unknown')
  if (!found) {
    return {
      verdict: 'ok',
      message: 'every host on the way passes it on, there and back',
      mend: '',
    }
  }
  const { hop, step } = found
  const way = hop.direction === 'back' ? ', on the way back' : ''
  return { verdict: step.verdict, message: `${hop.name}${way}: ${step.message}`, mend: step.mend }
}

const stepsOf = ({ unanswered, steps }: TraceHop): TraceHop['steps'] =>
  unanswered === '' ? steps : [{ verdict: 'unknown', message: unanswered, mend: '' }]
