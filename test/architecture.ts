/** Rules for dependency-cruiser: which folder may import which. */

import { cruise, type ICruiseResult, type IForbiddenRuleType } from 'dependency-cruiser'

interface ImportRule {
  readonly from: string
  readonly to: readonly string[]
}

/** The layers of src/core, lowest first. Each may import only the layers before it. */
const coreLayers = [
  'ip|text',
  'step',
  'kernel',
  'records',
  'lists',
  'admission',
  'liveness',
  'claims',
  'gossip',
  'paths',
  'routing',
  'host',
  'addresses',
  'agent',
]

/** The shared types and message codes, which every layer of the core may import. */
const sharedCoreFiles = '^src/core/(vocabulary/|codes/|(lists/pages|records/record)[.]ts$)'

/** The folders of network policy's core, lowest first. `identities/` is above them all, and above the loose files. */
const policyLayers = ['allowed', 'rules', 'placement']

/** The only imports that are allowed between features. */
const allowedFeatureImports: Readonly<Record<string, readonly string[]>> = {
  compose: ['docker'],
  image: ['docker'],
  labels: ['docker'],
  podman: ['cni'],
  policy: ['kubernetes'],
}

/**
 * The top-level folders of src/, lowest first. Each may import only the folders before it, which rules out cycles
 * between them.
 */
const layers = [
  'core',
  'ports',
  'wire',
  'runtime',
  'adapters',
  'messages',
  'config',
  'api',
  'cli',
  'daemon',
  'features',
]

/**
 * A migration is imported by the one reader of what it converts, in any layer, and may import what that reader may.
 * The stricter rules below keep it out of the core, the ports and the wire.
 */
const migrations = '^src/migrations/'

const featureList = '^src/features/features[.]ts$'
/** The files that every feature may import: the `Feature` type and the interfaces that features offer each other. */
const featureInterfaceFiles = '^src/features/(feature|offers)[.]ts$'

/** Files that match `from` may import only what matches `to`. This applies to packages as well as project files. */
const strictImportRules: readonly ImportRule[] = [
  { from: '^src/core/(?!ip/)', to: ['^src/core/'] },
  { from: '^src/core/ip/', to: ['^src/core/ip/', packageFolder('ip-num')] },
  ...coreLayers.map((layer, at) => ({
    from: `^src/core/(?!ip/)(${layer})/`,
    to: [`^src/core/(${coreLayers.slice(0, at).join('|')}|$1)/`, sharedCoreFiles],
  })),
  {
    from: '^src/features/([\\w-]+)/(core/|codes[.]ts)',
    to: ['^src/core/', '^src/features/($1/core/|offers[.]ts$)'],
  },
  ...policyLayers.map((layer, at) => ({
    from: `^src/features/policy/core/${layer}/`,
    to: [
      '^src/(core/|features/offers[.]ts$)',
      `^src/features/policy/core/(${policyLayers.slice(0, at + 1).join('|')})/`,
    ],
  })),
  // Every process loads all feature.ts files, so they must import little.
  {
    from: '^src/features/([\\w-]+)/feature[.]ts$',
    to: ['^src/(core/|config/(field|parsers)[.]ts$)', featureInterfaceFiles, '^src/features/$1/'],
  },
  { from: '^src/features/offers[.]ts$', to: ['^src/core/'] },
  { from: '^src/messages/(?!status/)', to: ['^src/core/', '^src/messages/'] },
  { from: '^src/wire/files/', to: ['^src/wire/files/'] },
  {
    from: '^src/wire/',
    to: [
      '^src/(core|wire)/',
      ...['msgpackr', 'multiformats', 'quick-lru'].map(packageFolder),
      '^(crypto|net)$',
    ],
  },
  { from: '^src/ports/', to: ['^src/core/', '^src/ports/'] },
  { from: '^src/features/cni/wire/', to: ['^src/(core|wire/files|features/cni/wire)/'] },
  { from: '^src/runtime/', to: ['^src/core/', '^src/ports/', '^src/runtime/'] },
  {
    from: '^src/messages/status/',
    to: ['^src/(messages/status|core/text)/', '^src/wire/proto/starling[.]ts$'],
  },
  {
    from: '^src/features/page/browser/',
    to: [
      '^src/(features/page/browser|messages/status|core/ip|core/text)/',
      // The browser code may import these files for their message types.
      '^src/(features/page/(messages|pool-map)|wire/proto/starling)[.]ts$',
      ...['preact', '@preact'].map(packageFolder),
    ],
  },
]

/** Files that match `from` may import any package, but only the project files that match `to`. */
const projectImportRules: readonly ImportRule[] = [
  ...layers.slice(0, -1).map((layer, at) => ({
    from: `^src/${layer}/`,
    to: [`^src/(${layers.slice(0, at + 1).join('|')})/`, migrations],
  })),
  {
    from: `^src/features/(?!(?:${Object.keys(allowedFeatureImports).join('|')})/)([\\w-]+)/`,
    to: ['^src/(?!features/)\\w+/', featureInterfaceFiles, '^src/features/$1/'],
  },
  ...Object.entries(allowedFeatureImports).map(([name, others]) => ({
    from: `^src/features/${name}/`,
    to: [
      '^src/(?!features/)\\w+/',
      featureInterfaceFiles,
      `^src/features/(${[name, ...others].join('|')})/`,
    ],
  })),
  {
    // nft cannot tell the size of a set without listing it.
    from: '^src/adapters/firewall/',
    to: ['^src/(core|wire|ports|adapters/firewall)/', '^src/adapters/netlink/set-elements[.]ts$'],
  },
  {
    from: '^src/adapters/(?!doctor/|firewall/|store/)([^/]+)/',
    to: ['^src/(core|wire|ports)/', '^src/adapters/$1/'],
  },
  {
    from: '^src/adapters/store/',
    to: [
      '^src/(core|wire|ports|adapters/store)/',
      '^src/adapters/host/atomic-file[.]ts$',
      migrations,
    ],
  },
  {
    from: '^src/adapters/doctor/',
    to: [
      '^src/core/',
      '^src/(wire/files/|ports/(errors|host-path)[.]ts$)',
      '^src/adapters/(doctor/|host/missing-privileges[.]ts$)',
      '^src/adapters/firewall/(config-files|iptables-variants|forwarded-packet|nft-chains|nft-listing|program|forward-policy/forwarding-change|evaluate-chains)[.]ts$',
    ],
  },
  { from: '^src/api/', to: ['^src/(core|ports|wire|messages|api)/'] },
  {
    from: '^src/cli/',
    to: [
      migrations,
      '^src/(cli|config|messages|core/(codes|ip|text)|adapters/doctor)/',
      '^src/core/(records/(digest|record)|admission/(credential|trust-store)|kernel/(firewall-needs|resources|tables/table)|host/forward-rules|vocabulary/note)[.]ts$',
      '^src/wire/(files/|(cluster-key|credential|key-history|seed|signature|proto/starling)[.]ts$)',
      '^src/ports/(clock|system-clock|errors|host-path|serial-queue)[.]ts$',
      '^src/api/(client|service|socket)[.]ts$',
      '^src/adapters/host/(mtu|probe|atomic-file|own-files|run-files)[.]ts$',
      '^src/adapters/firewall/(frontends/[\\w-]+|config-files|iptables-variants|iptables-chains|nft|own-tables|program|leftovers|refusals|survey|firewall|forward-policy/(forwarding-change|unused-forwarding)|evaluate-chains)[.]ts$',
      '^src/adapters/store/(identity|state-files|store)[.]ts$',
    ],
  },
  {
    from: '^simulations/sim/',
    to: [
      '^simulations/(sim/|insider/|parse-or-throw|shrink|report/|chaos/plan/)',
      '^src/(core|wire|ports|runtime)/',
      featureList,
    ],
  },
  {
    from: '^simulations/chaos/plan/',
    to: ['^simulations/(chaos/plan/|shrink)', '^simulations/sim/random[.]ts$', '^src/core/'],
  },
  {
    from: '^simulations/insider/',
    to: ['^simulations/(insider/|parse-or-throw)', '^src/(core|wire)/'],
  },
]

/**
 * Files that match `from` must not import files that match `to`, even indirectly. Imports through the module that
 * lists all features do not count, because it loads them lazily. Nor does the lazy import by which a listing of
 * nftables learns the size of a set.
 */
const transitiveImportBans: readonly ImportRule[] = [
  { from: '^simulations/sim/', to: ['^src/adapters/'] },
  {
    from: '^src/(features/[\\w-]+/)?cli/',
    to: [
      '^src/adapters/(libp2p|netlink)/',
      '^src/runtime/',
      ...['libp2p', '@libp2p', 'netlink'].map(packageFolder),
    ],
  },
]

/** Only one folder may import each of these packages. */
const packageOwners: readonly ImportRule[] = [
  { from: '^src/adapters/libp2p/', to: ['libp2p', '@libp2p', '@chainsafe', '@multiformats'] },
  { from: '^src/adapters/netlink/', to: ['netlink'] },
  { from: '^src/(api|features/stellar)/', to: ['@grpc'] },
  { from: '^src/features/(names|discovery)/', to: ['dns-packet'] },
  { from: '^src/adapters/telemetry/', to: ['pino', 'pino-pretty'] },
  { from: '^src/features/metrics/', to: ['prom-client'] },
  { from: '^src/(cli/|features/[\\w-]+/cli/commands)', to: ['commander'] },
  { from: '^src/features/page/browser/', to: ['preact', '@preact'] },
  { from: '^src/config', to: ['yaml', 'fastest-levenshtein'] },
]

const projectFiles = '^(src|simulations|bench|test)/'

const forbidden: IForbiddenRuleType[] = [
  // Cycles through feature.ts are allowed, because a feature's code imports the settings types that are declared there.
  {
    name: 'no cycles',
    from: {},
    to: { circular: true, viaOnly: { pathNot: '^src/features/[\\w-]+/feature[.]ts$' } },
  },
  {
    name: 'only starling.ts knows the list',
    from: { path: '^src/', pathNot: '^src/starling[.]ts$' },
    to: { path: featureList },
  },
  {
    name: 'no folder without a layer',
    from: { path: '^src/[^/]+/', pathNot: [`^src/(${layers.join('|')})/`, migrations] },
    to: {},
  },
  {
    name: 'no file of the core without a layer',
    from: { path: '^src/core/', pathNot: `^src/core/(vocabulary|codes|${coreLayers.join('|')})/` },
    to: {},
  },
  { name: 'no unknown imports', from: {}, to: { couldNotResolve: true } },
  {
    name: 'sources know no tests',
    from: { path: '^src/' },
    to: { path: projectFiles, pathNot: '^src/' },
  },
  ...strictImportRules.map(({ from, to }) => ({
    name: `${from} is closed`,
    from: { path: from },
    to: { pathNot: [...to] },
  })),
  ...projectImportRules.map(({ from, to }) => ({
    name: `${from} has a border`,
    from: { path: from },
    to: { path: projectFiles, pathNot: [...to] },
  })),
  ...packageOwners.map(({ from, to }) => ({
    name: `known to ${from} alone`,
    from: { path: '^src/', pathNot: from },
    to: { path: to.map(packageFolder) },
  })),
]

export interface ImportCheckResult {
  /** The files that the check has read. */
  readonly files: readonly string[]
  /** One line per broken rule. */
  readonly violations: readonly string[]
}

/** Checks the import rules for `folders` of the project at `baseDir`. Type-only imports count too. */
export async function checkImportRules(
  baseDir: string,
  folders: readonly string[],
): Promise<ImportCheckResult> {
  const { modules, summary } = await runDependencyCruiser(baseDir, folders)
  return {
    files: modules.map(({ source }) => source).filter((source) => source.match(projectFiles)),
    violations: [
      ...summary.violations.map(({ rule, from, to }) => `${rule.name}: ${from} -> ${to}`),
      ...transitiveImportBans.flatMap((rule) => findTransitiveViolations(modules, rule)),
      ...findForeignFeaturesInTests(modules),
    ],
  }
}

/**
 * A feature's tests are deleted with it. So a test may import only the features that its folder names, as in
 * `docker+names`.
 */
function findForeignFeaturesInTests(modules: ICruiseResult['modules']): string[] {
  const featuresOf = (file: string): string[] =>
    /^(?:src|test)\/features\/([^/]+)\//.exec(file)?.[1]?.split('+') ?? []
  return modules
    .filter(({ source }) => /^test\/features\/[^/]+\//.test(source))
    .flatMap(({ source, dependencies }) => {
      const allowed = featuresOf(source).flatMap((name) => [
        name,
        ...(allowedFeatureImports[name] ?? []),
      ])
      return dependencies
        .filter(({ resolved }) => featuresOf(resolved).some((name) => !allowed.includes(name)))
        .map(({ resolved }) => `a test of another feature: ${source} -> ${resolved}`)
    })
}

function findTransitiveViolations(
  modules: ICruiseResult['modules'],
  { from, to }: ImportRule,
): string[] {
  const imports = new Map(modules.map(({ source, dependencies }) => [source, dependencies]))
  const starts = new Map(
    [...imports.keys()].flatMap((file) => (file.match(from) ? [[file, file]] : [])),
  )
  for (const [file, start] of starts) {
    if (file.match(featureList)) continue
    for (const { resolved, dynamic } of imports.get(file) ?? []) {
      const isLazy = dynamic && file.endsWith('/firewall/nft-listing.ts')
      if (!isLazy && !starts.has(resolved)) starts.set(resolved, start)
    }
  }
  return [...starts]
    .filter(([file]) => to.some((path) => file.match(path)))
    .map(([file, start]) => `out of reach of ${from}: ${start} -> ${file}`)
}

async function runDependencyCruiser(
  baseDir: string,
  folders: readonly string[],
): Promise<ICruiseResult> {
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

function packageFolder(packageName: string): string {
  return `node_modules/${packageName}/`
}
