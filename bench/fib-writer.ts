/** Measures how fast 10,000 routes are added to and removed from a kernel, in turn with `ip -batch` and a C program. */

import { compileCProgram, hasCCompiler } from '../simulations/lab/compiler.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { inNamespace } from './namespace.ts'

const script = new URL('./fib-writer-inside.ts', import.meta.url).pathname

/** Times in ms, measured by the process in the namespace. */
export interface Taken {
  readonly ours: Writes
  readonly ipBatch: Writes
  readonly c: Writes | undefined
  readonly reconcile: Reconcile
}

export interface Writes {
  readonly add: readonly number[]
  readonly remove: readonly number[]
}

/** Results of an agent that reads its kernel again. */
export interface Reconcile {
  readonly ms: readonly number[]
  /** Includes the checks that follow the answer. */
  readonly cpuMs: readonly number[]
  readonly dumps: number
  readonly writes: number
  /** Changes that another process observed. Undefined without an observer. */
  readonly seen: number | undefined
}

export const fibWriter: Benchmark = async ({ quick, print }) => {
  const routes = quick ? 200 : 10_000
  const rounds = quick ? 2 : 11
  print(`${routes} routes, ${rounds} rounds each in turns`)
  const program = hasCCompiler()
    ? compileCProgram(new URL('./fib-writer.c', import.meta.url))
    : undefined
  const taken = await inNamespace<Taken>(script, [routes, rounds, program ?? ''].map(String))
  const figures: Figure[] = []
  for (const [verb, key] of [
    ['add', 'add'],
    ['delete', 'remove'],
  ] as const) {
    const ours = taken.ours[key]
    const ip = { what: 'ip -batch', samples: taken.ipBatch[key] }
    figures.push(
      figure(`${verb} ${routes} routes`, 'ms', ours, { against: ip, goal: { ratioMin: 5 } }),
    )
    if (!taken.c) continue
    const c = { what: 'C, 64 per send', samples: taken.c[key] }
    figures.push(
      figure(`${verb} ${routes} routes`, 'ms', ours, { against: c, goal: { ratioMin: 1 } }),
    )
  }
  const { ms, cpuMs, dumps, writes, seen } = taken.reconcile
  figures.push(
    figure(`no-op reconcile of ${routes} routes`, 'ms', ms, { goal: { medianMax: 100 } }),
    figure('  its CPU, with the checks that follow', 'ms', cpuMs),
    figure('reads of the kernel per reconcile', 'count', [dumps / ms.length], {
      goal: { medianMax: 1 },
    }),
    figure('writes per reconcile', 'count', [writes / ms.length], { goal: { medianMax: 0 } }),
  )
  const notes = [
    'ours: apply of the netlink adapter with its reader child running; ip -batch: the whole process; C: in the process, every message acknowledged',
  ]
  if (seen !== undefined)
    notes.push(`route changes that a third process saw during ${ms.length} reconciles: ${seen}`)
  if (!taken.c)
    notes.push('no C compiler here, so no C program to compare with: apt-get install gcc libc6-dev')
  return { figures, notes }
}
