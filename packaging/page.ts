/** Bundles src/features/page/browser with esbuild: the files for browsers, plain and compressed. */

import { copyFile, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { type BuildOptions, build, type Metafile, type Plugin } from 'esbuild'

/** The page only prints prefixes, so the parser's package can be left out. */
const withoutParser: Plugin = {
  name: 'without-parser',
  setup: ({ onResolve, resolve }) => {
    // The package's imports of its own files count too. esbuild keeps the flag of whichever import it resolves first, so
    // the result would otherwise vary between builds.
    onResolve({ filter: /^(ip-num|\.\.?)\// }, async ({ path, pluginData, ...from }) => {
      const { importer, kind, resolveDir } = from
      const isParser = path.startsWith('ip-num/') || importer.includes('/node_modules/ip-num/')
      if (pluginData === resolved || !isParser) return undefined
      const found = await resolve(path, { importer, kind, resolveDir, pluginData: resolved })
      return { ...found, sideEffects: false }
    })
  },
}
const resolved = 'resolved'

const options = {
  entryPoints: {
    page: 'src/features/page/browser/page.tsx',
    style: 'src/features/page/browser/style.css',
  },
  outdir: 'dist/page',
  bundle: true,
  minify: true,
  format: 'esm',
  target: ['es2022', 'chrome110', 'firefox115', 'safari16.4'],
  jsx: 'automatic',
  jsxImportSource: 'preact',
  charset: 'utf8',
  plugins: [withoutParser],
  metafile: true,
  logLevel: 'warning',
} satisfies BuildOptions

/** Copied without changes. */
const fixed = ['index.html', 'icon.svg']

/** Writes the page to dist/page of `project`. */
export async function buildPage(project: string): Promise<Metafile> {
  const { metafile } = await build({ ...options, absWorkingDir: project })
  const directory = join(project, options.outdir)
  for (const name of fixed)
    await copyFile(join(project, 'src/features/page/browser', name), join(directory, name))
  for (const name of ['page.js', 'style.css', ...fixed]) {
    const file = join(directory, name)
    // Without a timestamp, so that the same sources give the same bytes.
    await writeFile(`${file}.gz`, gzipSync(await readFile(file), { level: 9 }))
  }
  return metafile
}

/** Writes nothing. */
export async function buildPageInMemory(project: string): Promise<Metafile> {
  const { metafile } = await build({ ...options, absWorkingDir: project, write: false })
  return metafile
}
