/** Rules for dependency-cruiser: which folder may import which. */

import { cruise, type ICruiseResult, type IForbiddenRuleType } from 'dependency-cruiser'

interface Rule {
  readonly from: string
  readonly to: readonly string[]
}

/** These folders may import only what is listed. */
const closed: readonly Rule[] = [
  { from: '^src/core/(?!ip/)', to: ['^src/core/'] },
  { from: '^src/core/ip/', to: ['^src/core/ip/', folderOf('ip-num')] },
  { from: '^src/messages/(?!status/)', to: ['^src/core/', '^src/messages/'] },
  { from: '^src/config/files/', to: ['^src/config/files/'] },
  {
    from: '^src/wire/(?!cni/)',
    to: [
      '^src/core/',
      '^src/wire/',
      folderOf('msgpackr'),
      folderOf('multiformats'),
      folderOf('quick-lru'),
      '^crypto$',
    ],
  },
  { from: '^src/ports/', to: ['^src/core/', '^src/ports/'] },
  { from: '^src/wire/cni/', to: ['^src/core/', '^src/config/files/', '^src/wire/cni/'] },
  { from: '^src/runtime/', to: ['^src/core/', '^src/ports/', '^src/runtime/'] },
  {
    from: '^src/messages/status/',
    to: ['^src/messages/status/', '^src/adapters/api/proto/starling[.]ts$'],
  },
  {
    from: '^src/page/',
    to: [
      '^src/page/',
      '^src/messages/status/',
      '^src/core/ip/',
      // Only types of messages.
      '^src/adapters/api/(board|proto/starling|pool-map)[.]ts$',
      ...['preact', '@preact'].map(folderOf),
    ],
  },
]

/** These folders may import only what is listed of this project, and any package. */
const bordered: readonly Rule[] = [
  {
    from: '^src/adapters/(?!(?:cni|doctor)/)([^/]+)/',
    to: ['^src/(core|messages|wire(?!/cni)|ports|config/files)/', '^src/adapters/$1/'],
  },
  {
    from: '^src/adapters/doctor/',
    to: [
      '^src/core/',
      '^src/(config/files/|ports/thrown[.]ts$)',
      '^src/adapters/doctor/',
      '^src/adapters/firewall/(flavours|forwarded|nft-chains|program)[.]ts$',
    ],
  },
  {
    from: '^src/adapters/cni/',
    to: ['^src/core/', '^src/ports/', '^src/config/files/', '^src/wire/cni/', '^src/adapters/cni/'],
  },
  {
    from: '^src/cli/',
    to: [
      '^src/cli/',
      '^src/config/',
      '^src/core/ip/',
      '^src/core/(cluster/(digest|paper|record|trust)|device-names|failure-code|listed|note|printable|problem|sysctl)[.]ts$',
      '^src/messages/',
      '^src/wire/(paper|signature)[.]ts$',
      '^src/ports/thrown[.]ts$',
      '^src/wire/cni/',
      '^src/adapters/api/(client|definition|proto/starling)[.]ts$',
      '^src/adapters/(docker/(daemon|engine)|podman/networks)[.]ts$',
      '^src/adapters/cni/installation[.]ts$',
      '^src/adapters/doctor/',
      '^src/adapters/host/probe[.]ts$',
      '^src/adapters/firewall/(flavours|program|remains|removal)[.]ts$',
      '^src/adapters/store/(identity|store)[.]ts$',
    ],
  },
  {
    from: '^simulations/sim/',
    to: [
      '^simulations/(sim/|insider/|literal|shrink|report/|chaos/plan/)',
      '^src/(core|wire|ports|runtime)/',
    ],
  },
  {
    from: '^simulations/chaos/plan/',
    to: ['^simulations/(chaos/plan/|shrink)', '^simulations/sim/random[.]ts$', '^src/core/'],
  },
  {
    from: '^simulations/insider/',
    to: ['^simulations/(insider/|literal)', '^src/(core|wire)/'],
  },
]

/** These folders must not reach the others, however many imports are in between. */
const outOfReach: readonly Rule[] = [
  { from: '^simulations/sim/', to: ['^src/adapters/'] },
  {
    from: '^src/cli/',
    to: [
      '^src/adapters/(libp2p|netlink)/',
      '^src/runtime/',
      ...['libp2p', '@libp2p', 'netlink'].map(folderOf),
    ],
  },
]

/** Only one folder may import each of these packages. */
const owners: readonly Rule[] = [
  { from: '^src/adapters/libp2p/', to: ['libp2p', '@libp2p', '@chainsafe', '@multiformats'] },
  { from: '^src/adapters/netlink/', to: ['netlink'] },
  { from: '^src/adapters/api/', to: ['@grpc'] },
  { from: '^src/adapters/m?dns/', to: ['dns-packet'] },
  { from: '^src/adapters/telemetry/', to: ['pino', 'pino-pretty'] },
  { from: '^src/adapters/web/', to: ['prom-client'] },
  { from: '^src/cli/', to: ['commander'] },
  { from: '^src/page/', to: ['preact', '@preact'] },
  { from: '^src/config', to: ['yaml', 'zod', 'fastest-levenshtein'] },
]

const ours = '^(src|simulations|bench|test)/'

const forbidden: IForbiddenRuleType[] = [
  { name: 'no cycles', from: {}, to: { circular: true } },
  { name: 'no unknown imports', from: {}, to: { couldNotResolve: true } },
  { name: 'sources know no tests', from: { path: '^src/' }, to: { path: ours, pathNot: '^src/' } },
  ...closed.map(({ from, to }) => ({
    name: `${from} is closed`,
    from: { path: from },
    to: { pathNot: [...to] },
  })),
  ...bordered.map(({ from, to }) => ({
    name: `${from} has a border`,
    from: { path: from },
    to: { path: ours, pathNot: [...to] },
  })),
  ...outOfReach.map(({ from, to }) => ({
    name: `out of reach of ${from}`,
    from: { path: from },
    to: { path: [...to], reachable: true as const },
  })),
  ...owners.map(({ from, to }) => ({
    name: `known to ${from} alone`,
    from: { path: '^src/', pathNot: from },
    to: { path: to.map(folderOf) },
  })),
]

export interface Architecture {
  /** The files that the check has read. */
  readonly files: readonly string[]
  /** One line per broken rule. */
  readonly violations: readonly string[]
}

/** Reads `folders` of the project at `baseDir`. Imports of types count, too. */
export async function architectureOf(
  baseDir: string,
  folders: readonly string[],
): Promise<Architecture> {
  const { modules, summary } = await cruiseResult(baseDir, folders)
  return {
    files: modules.map(({ source }) => source).filter((source) => source.match(ours)),
    violations: summary.violations.map(({ rule, from, to }) => `${rule.name}: ${from} -> ${to}`),
  }
}

async function cruiseResult(baseDir: string, folders: readonly string[]): Promise<ICruiseResult> {
  const { output } = await cruise(
    [...folders],
    {
      baseDir,
      ruleSet: { forbidden: forbidden.map((rule) => ({ severity: 'error', ...rule })) },
      validate: true,
      tsPreCompilationDeps: true,
      doNotFollow: { path: 'node_modules' },
    },
    {
      extensions: ['.ts', '.tsx', '.js', '.mjs', '.json'],
      conditionNames: ['import', 'node', 'types'],
      exportsFields: ['exports'],
    },
  )
  if (typeof output === 'string') throw new TypeError(`dependency-cruiser answers: ${output}`)
  return output
}

function folderOf(packageName: string): string {
  return `node_modules/${packageName}/`
}
