/** Hides kernel modules in an emulated machine, as if their package were not installed. */

import { readFile, rename, writeFile } from 'node:fs/promises'
import { release } from 'node:os'
import { basename } from 'node:path'

const directory = `/lib/modules/${release()}`
const hidden = new Set<string>()
let fileByModule: ReadonlyMap<string, string> | undefined

export async function hideModules(...modules: readonly string[]): Promise<void> {
  for (const module of modules) hidden.add(module)
  await renameFiles(modules, '', '.away')
}

export async function restoreModules(...modules: readonly string[]): Promise<void> {
  for (const module of modules) hidden.delete(module)
  await renameFiles(modules, '.away', '')
}

async function renameFiles(modules: readonly string[], from: string, to: string): Promise<void> {
  const index = `${directory}/modules.dep`
  fileByModule ??= new Map(
    (await readFile(index, 'utf8'))
      .match(/^[^:\n]+/gm)
      ?.map((file) => [basename(file).replace(/\..*/, ''), file]),
  )
  for (const module of modules) {
    const path = `${directory}/${fileByModule.get(module)}`
    await rename(path + from, path + to)
  }
  const kept = [...fileByModule].flatMap(([module, file]) => (hidden.has(module) ? [] : `${file}:`))
  await writeFile(index, kept.join('\n'))
}
