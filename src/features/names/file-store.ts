/** The directory of the resolver's files. It is in memory, so no write is worth a turn of the event loop, or a sync. */

import * as fs from 'node:fs'
import { join } from 'node:path'
import { listRunFiles, type RunFiles } from '../../adapters/host/own-files.ts'
import type { FileStore } from './file-writer.ts'

export const openFileStore = ({ directory, pattern }: RunFiles): FileStore => ({
  list: () => listRunFiles({ directory, pattern }),
  write(file, text) {
    const path = join(directory, file)
    const isPresent = fs.existsSync(path)
    if (text === (isPresent ? fs.readFileSync(path, 'utf8') : '')) return
    if (text === '') return fs.rmSync(path)
    // The resolver runs as another user, and the agent's umask would shut it out.
    if (!isPresent && fs.mkdirSync(directory, { recursive: true })) fs.chmodSync(directory, 0o755)
    // Beside the directory, so that the resolver hears only of whole files.
    const draft = `${directory}.draft`
    fs.writeFileSync(draft, text)
    fs.chmodSync(draft, 0o644)
    fs.renameSync(draft, path)
  },
})
