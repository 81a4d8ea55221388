/** Answers a search by running `starling explain`, whose code the agent's own bundle leaves out. */

import { execFile } from 'node:child_process'
import type { WebPageExplanation } from './messages.ts'

const timeoutMs = 20_000

export const runExplain = (socket: string, subject: string): Promise<WebPageExplanation> =>
  new Promise((resolve, reject) => {
    const words = [process.argv[1] ?? '', 'explain', '--socket', socket, '--', subject]
    const options = { timeout: timeoutMs, env: { ...process.env, FORCE_COLOR: '0' } }
    execFile(process.execPath, words, options, (error, stdout, stderr) => {
      const [, problem] = /^starling: (.*)/m.exec(stderr) ?? []
      if (!error) resolve({ rows: parseRows(stdout) })
      else if (problem) resolve({ problem })
      else reject(error)
    })
  })

/** A row has a label of up to ten letters, and continues on indented lines. */
export const parseRows = (output: string): [label: string, text: string][] =>
  output
    .trimEnd()
    .split(/\n(?=\S)/)
    .map((row) => [row.slice(0, 11).trim(), row.slice(11).replace(/\n +/g, ' ')])
