/** Lists the benchmarks by the names that `npm run bench` takes. */

import type { Benchmark } from './benchmark.ts'

/** Each benchmark is imported only when it runs, so that its modules do not add to the memory that others measure. */
export const benchmarks: Readonly<Record<string, () => Promise<Benchmark>>> = {
  'fib-writer': async () => (await import('./fib-writer.ts')).fibWriter,
  announce: async () => (await import('./announce.ts')).announce,
  'cold-start': async () => (await import('./cold-start.ts')).coldStart,
  join: async () => (await import('./join.ts')).join,
  scale: async () => (await import('./scale.ts')).scale,
  crowd: async () => (await import('./crowd.ts')).crowd,
  'full-host': async () => (await import('./full-host.ts')).fullHost,
  history: async () => (await import('./full-host.ts')).history,
  'crowd-names': async () => (await import('./crowd-names.ts')).crowdNames,
  stalls: async () => (await import('./stalls.ts')).stalls,
  survey: async () => (await import('./survey.ts')).survey,
  'broken-path': async () => (await import('./broken-path.ts')).brokenPath,
  liveness: async () => (await import('./liveness.ts')).liveness,
  failures: async () => (await import('./failures.ts')).failures,
  repair: async () => (await import('./repair.ts')).repair,
  core: async () => (await import('./core.ts')).core,
  memory: async () => (await import('./memory.ts')).memory,
  metrics: async () => (await import('./metrics.ts')).metrics,
  container: async () => (await import('./container.ts')).container,
  allocate: async () => (await import('./allocate.ts')).allocate,
  cni: async () => (await import('./cni.ts')).cni,
  names: async () => (await import('./names.ts')).names,
  'name-spread': async () => (await import('./name-spread.ts')).nameSpread,
  pods: async () => (await import('./pods.ts')).pods,
  policy: async () => (await import('./policy.ts')).policy,
  services: async () => (await import('./services.ts')).services,
  busy: async () => (await import('./busy.ts')).busy,
  page: async () => (await import('./page.ts')).page,
  tunnel: async () => (await import('./tunnel.ts')).tunnel,
  swarm: async () => (await import('./swarm.ts')).swarm,
  'start-up': async () => (await import('./start-up.ts')).startUp,
  peers: async () => (await import('./peers.ts')).peers,
}
