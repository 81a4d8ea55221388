/** Determines what chains of rules do with a packet, as far as their conditions are supported. */

import type { FirewallVerdict, Packet } from '../../core/paths/explain/lookup.ts'

export interface Rule {
  readonly text: string
  /** Returns undefined if the result depends on something unknown. */
  readonly matches: (packet: Packet) => boolean | undefined
  readonly action: Action
}

/** `pass-on`: the next rule applies. `unknown`: anything may happen. */
export type Action =
  | { readonly type: 'accept' | 'drop' | 'return' | 'pass-on' | 'unknown' }
  | { readonly type: 'jump' | 'goto'; readonly chain: string }

export interface Chain {
  readonly name: string
  readonly rules: readonly Rule[]
}

/** The hooks that a forwarded packet passes, in order. */
export const hooks = ['prerouting', 'forward', 'postrouting'] as const
export type Hook = (typeof hooks)[number]

/** A chain that the kernel applies directly, with the other chains of its table. */
export interface BaseChain extends Chain {
  readonly hook: Hook
  /** True if `--open-forward` can let packets pass that it drops. */
  readonly isOpenable: boolean
  readonly policy: 'accept' | 'drop'
  readonly others: ReadonlyMap<string, Chain>
}

interface Outcome {
  readonly type: 'accept' | 'drop' | 'return'
  readonly by: string
}

/** Every base chain applies. A packet accepted by one may be dropped by the next. */
export function judge(chains: readonly BaseChain[], packet: Packet): FirewallVerdict {
  let doubt: FirewallVerdict | undefined
  let pass = 'it has no rules for what is forwarded'
  for (const chain of chains) {
    const asked: Asked = { others: chain.others, packet, known: new Map() }
    const outcomes = outcomesOf(chain, asked).map((outcome) =>
      outcome.type === 'return' ? policyOf(chain) : outcome,
    )
    const drop = outcomes.find(({ type }) => type === 'drop')
    const accept = outcomes.find(({ type }) => type === 'accept')
    if (drop && !accept) return { verdict: 'drop', by: drop.by, isOpenable: chain.isOpenable }
    if (drop) doubt ??= { verdict: 'unknown', by: `it depends on ${outcomes[0]?.by}` }
    else if (accept && chain.hook === 'forward') pass = accept.by
  }
  return doubt ?? { verdict: 'pass', by: pass }
}

const policyOf = ({ name, policy }: BaseChain): Outcome => ({
  type: policy,
  by: `policy ${policy} of ${name}`,
})

/** The kernel's own limit. */
const depthMax = 16

interface Asked {
  readonly others: ReadonlyMap<string, Chain>
  readonly packet: Packet
  /** Cached results, because many rules may lead to the same chain. */
  readonly known: Map<Chain, readonly Outcome[]>
}

/** Returns the first possible result of each kind. There is only one if the result is certain. */
function outcomesOf(chain: Chain, asked: Asked, depth = 0): readonly Outcome[] {
  const before = asked.known.get(chain)
  if (before) return before
  // Stops at a cycle, which a kernel never has.
  asked.known.set(chain, anything(`chain ${chain.name}`).ends)
  const found = new Map<Outcome['type'], Outcome>()
  const add = (outcome: Outcome): void => {
    if (!found.has(outcome.type)) found.set(outcome.type, outcome)
  }
  let isOver = false
  for (const { text, matches, action } of chain.rules) {
    const isMet = matches(asked.packet)
    if (isMet === false) continue
    const { ends, goesOn } = consequences(action, text, asked, depth)
    for (const end of ends) add(end)
    isOver = isMet === true && !goesOn
    if (isOver) break
  }
  if (!isOver) add({ type: 'return', by: '' })
  const outcomes = [...found.values()]
  asked.known.set(chain, outcomes)
  return outcomes
}

function consequences(
  action: Action,
  by: string,
  asked: Asked,
  depth: number,
): { readonly ends: readonly Outcome[]; readonly goesOn: boolean } {
  switch (action.type) {
    case 'pass-on':
      return { ends: [], goesOn: true }
    case 'jump':
    case 'goto': {
      const chain = asked.others.get(action.chain)
      if (!chain || depth >= depthMax) return anything(by)
      const outcomes = outcomesOf(chain, asked, depth + 1)
      if (action.type === 'goto') return { ends: outcomes, goesOn: false }
      return {
        ends: outcomes.filter(({ type }) => type !== 'return'),
        goesOn: outcomes.some(({ type }) => type === 'return'),
      }
    }
    case 'unknown':
      return anything(by)
    default:
      return { ends: [{ type: action.type, by }], goesOn: false }
  }
}

const anything = (by: string) => ({
  ends: [
    { type: 'accept', by },
    { type: 'drop', by },
  ] as const,
  goesOn: true,
})

export function all(conditions: readonly (boolean | undefined)[]): boolean | undefined {
  if (conditions.includes(false)) return false
  return conditions.includes(undefined) ? undefined : true
}
