/** Bundles src/ with esbuild, and lists the packages in the bundle. */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { type BuildOptions, build, type Metafile, type Plugin } from 'esbuild'
import { readProto } from '../src/api/read-proto.ts'
import { buildPage, buildPageInMemory } from './page.ts'
import { editing, plainOrder, quietEnd } from './source-edits.ts'

/** Packages outside the bundle. A native addon must be next to its own files. */
export const outside: readonly string[] = ['netlink']

/**
 * Importing node:http as an ES module evaluates all of its exports, including WebSocket, for which Node loads a whole
 * client. That would cost 75 ms of CPU time and 14 MB at each start. With `require` only the used exports are loaded.
 */
const requiredHttp: Plugin = {
  name: 'required-http',
  setup: ({ onResolve, onLoad }) => {
    const namespace = 'required'
    onResolve({ filter: /^(node:)?https?$/ }, ({ path, kind }) =>
      kind === 'import-statement' ? { path, namespace } : undefined,
    )
    onLoad({ filter: /./, namespace }, ({ path }) => ({
      contents: `module.exports = process.getBuiltinModule('${path}')`,
    }))
  },
}

/** Stand-ins for the default exports of packages that the agent does not need for its first routes. */
const lazyExports: ReadonlyMap<string, string> = new Map([
  [
    '@grpc/grpc-js',
    "new Proxy({}, { get: (_, key) => key === 'status' ? require('@grpc/grpc-js/build/src/constants.js').Status : load()[key] })",
  ],
  ['protobufjs/light.js', 'new Proxy({}, { get: (_, key) => load()[key] })'],
  ['pino-pretty', '(options) => load()(options)'],
])

/** Evaluates those packages on their first use, which saves a tenth of the start. */
const lazyPackages: Plugin = {
  name: 'lazy-packages',
  setup: ({ onResolve, onLoad }) => {
    const namespace = 'lazy'
    onResolve({ filter: /grpc|protobufjs|pino/ }, ({ path, kind }) =>
      kind === 'import-statement' && lazyExports.has(path) ? { path, namespace } : undefined,
    )
    onLoad({ filter: /./, namespace }, ({ path }) => ({
      contents: `const load = () => require('${path}')\nexport default ${lazyExports.get(path)}`,
      resolveDir: import.meta.dirname,
    }))
  },
}

/**
 * Builds the agent as a script instead of a module, because V8 can only save the functions compiled at run time for
 * scripts.
 */
const agentApart: Plugin = {
  name: 'agent-apart',
  setup: ({ onResolve }) => {
    onResolve({ filter: /\/agent-command\.ts$/ }, ({ resolveDir }) => ({
      path: join(resolveDir, 'daemon/compiled-agent.ts'),
    }))
  },
}

/** Leaves the parser of .proto files out of the bundle, and its work out of each start. */
const parsedProtos: Plugin = {
  name: 'parsed-protos',
  setup: ({ onLoad }) =>
    onLoad({ filter: /\/src\/(api|features)\/.*\.ts$/ }, ({ path }) => ({
      loader: 'ts',
      contents: readFileSync(path, 'utf8')
        .replace(/^import \{ readProto \}.*/m, '')
        .replace(/readProto\(new URL\('(.+?)', import\.meta\.url\)\)/g, (_, file: string) =>
          JSON.stringify(readProto(new URL(file, pathToFileURL(path)))),
        ),
    })),
}

/** The agent and the command line each leave out the code that only the other one loads of a feature. */
const leavingOut = (filter: RegExp): Plugin => ({
  name: 'leaving-out',
  setup: ({ onResolve, onLoad }) => {
    const namespace = 'left-out'
    onResolve({ filter }, ({ kind, importer }) =>
      kind === 'dynamic-import' && importer.endsWith('/feature.ts')
        ? { path: namespace, namespace }
        : undefined,
    )
    onLoad({ filter: /./, namespace }, () => ({
      contents: "throw new Error('this code is in another bundle')",
    }))
  },
})

const common = {
  bundle: true,
  platform: 'node',
  target: 'node24',
  external: [...outside],
  metafile: true,
  // Halves the size of the files. Names and short lines are kept for stack traces.
  minifyWhitespace: true,
  minifySyntax: true,
  lineLimit: 200,
  logLevel: 'warning',
} satisfies BuildOptions

const modules = {
  ...common,
  plugins: [
    requiredHttp,
    parsedProtos,

    agentApart,
    leavingOut(/^[.]\/(agent[.]|core\/)/),
  ],
  outdir: 'dist',
  entryPoints: {
    starling: 'src/starling.ts',
    'monitor-child': 'src/adapters/netlink/monitor-child.ts',
    'lease-worker': 'src/adapters/store/lease-worker.ts',
  },
  // starling.js must contain nothing that an older Node cannot load, because it reports that problem.
  splitting: true,
  chunkNames: '[name]-[hash]',
  format: 'esm',
  // Variables that CommonJS packages expect.
  banner: {
    js: [
      "import { createRequire as bundleRequire } from 'node:module'",
      'const require = bundleRequire(import.meta.url)',
    ].join('\n'),
  },
} satisfies BuildOptions

const script = {
  ...common,
  plugins: [
    requiredHttp,
    parsedProtos,
    lazyPackages,
    ...[plainOrder, quietEnd].map(editing),
    leavingOut(/^[.]\/cli\//),
  ],
  // The list of features is part of the script, because the code that it loads late must be.
  stdin: {
    contents: `
      import { runAgentCommand as run } from './daemon/agent-command.ts'
      import * as list from './features/features.ts'
      export const runAgentCommand = (args, stop) => run(args, stop, async () => list)`,
    resolveDir: 'src',
  },
  outfile: 'dist/agent.js',
  format: 'cjs',
  define: {
    'import.meta.url': 'importMetaUrl',
    'import.meta.filename': '__filename',
    'import.meta.dirname': '__dirname',
  },
  banner: {
    js: [
      '(function (exports, require, module, __filename, __dirname) {',
      "const importMetaUrl = require('node:url').pathToFileURL(__filename).href",
    ].join('\n'),
  },
  footer: { js: '})' },
} satisfies BuildOptions

const resolverEntry = 'src/features/names/resolver/main.ts'

/** One small file that shares nothing, so that it starts quickly, and an upgrade cannot remove a part of it. */
const resolver = {
  ...common,
  entryPoints: [resolverEntry],
  outfile: 'dist/resolver.cjs',
  format: 'cjs',
} satisfies BuildOptions

/** Writes the bundle to dist/ of `project`. */
export async function bundle(project: string): Promise<Metafile> {
  return joined([...(await buildAgent(project)), ...(await ifPaged(project, buildPage))])
}

/** Writes nothing. */
export async function bundleInMemory(project: string): Promise<Metafile> {
  return joined([
    ...(await buildAgent(project, { write: false })),
    ...(await ifPaged(project, buildPageInMemory)),
  ])
}

/** Like any feature, the page may have been deleted. */
const ifPaged = async (project: string, buildIt: typeof buildPage): Promise<Metafile[]> =>
  existsSync(join(project, 'src/features/page')) ? [await buildIt(project)] : []

async function buildAgent(absWorkingDir: string, more: BuildOptions = {}): Promise<Metafile[]> {
  // Like any feature, names may have been deleted.
  const hasResolver = existsSync(join(absWorkingDir, resolverEntry))
  const parts = [modules, script, ...(hasResolver ? [resolver] : [])].map((part) =>
    build({ ...part, ...more, absWorkingDir }),
  )
  return (await Promise.all(parts)).map(({ metafile }) => metafile as Metafile)
}

/** Includes the page, which is also shipped. */
const joined = (parts: readonly Metafile[]): Metafile => ({
  inputs: Object.assign({}, ...parts.map(({ inputs }) => inputs)),
  outputs: Object.assign({}, ...parts.map(({ outputs }) => outputs)),
})

/** Returns the directories of the packages in the bundle. */
export function foldersOf({ inputs }: Metafile): string[] {
  return [...new Set(Object.keys(inputs).flatMap(folderOf))].sort()
}

/** Returns the directories of the packages that our own sources import. */
export function foldersImported({ inputs }: Metafile): string[] {
  const imported = Object.entries(inputs)
    .filter(([file]) => folderOf(file).length === 0)
    .flatMap(([, { imports }]) => imports.flatMap(({ path }) => folderOf(path)))
  return [...new Set(imported)].sort()
}

const folderOf = (file: string): string[] =>
  /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file)?.slice(0, 1) ?? []
