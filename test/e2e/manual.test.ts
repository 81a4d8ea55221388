/** Runs the manual's commands as written, in a cluster of three hosts. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { chmod, readdir, readFile, writeFile } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import { test } from 'node:test'
import { executable, type LabHost } from '../../simulations/lab/host.ts'
import { subcommandThatWouldRun } from '../cli/command-line.ts'
import { commandsIn } from '../docs/markdown.ts'
import { startHosts, waitUntilReady, withLab } from './lab.ts'

/** All commands, except those that end the agent, need another machine or never end. */
const commands: ReadonlySet<string> = new Set([
  ...['status', 'claims', 'routes', 'peers', 'explain', 'config', 'doctor', 'help', 'completion'],
  ...['announce', 'withdraw', 'evict', 'purge', 'resync', 'ip list', 'ip allocate', 'ip release'],
])

test('the commands of the manual run as written', () =>
  withLab('manual', async (lab) => {
    const [host] = await waitUntilReady(await startHosts(lab, 3))
    assert.ok(host)
    const program = join(lab.directory, 'starling')
    await writeFile(program, `#!/bin/sh\nexec '${process.execPath}' '${executable}' "$@"\n`)
    await chmod(program, 0o755)
    const lines = await commandLines()
    assert.ok(lines.length > 15, `only ${lines.length} commands were found`)
    const faults: string[] = []
    for (const line of lines) {
      const fault = await run(host, line, lab.directory)
      if (fault !== '') faults.push(`${line}: ${fault}`)
    }
    assert.deepEqual(faults, [])
  }))

/** Commands without placeholders such as NODE or FILE. */
async function commandLines(): Promise<readonly string[]> {
  const root = new URL('../../', import.meta.url).pathname
  const pages = (await readdir(join(root, 'docs'), { recursive: true })).filter((name) =>
    name.endsWith('.md'),
  )
  const found = new Set<string>()
  for (const page of ['README.md', ...pages.map((name) => join('docs', name))]) {
    const { inCodeBlocks, inInlineCode } = commandsIn(await readFile(join(root, page), 'utf8'))
    for (const line of [...inCodeBlocks, ...inInlineCode]) {
      // A reader may find one inside `$( )`.
      const [command = ''] = line.split(')')
      if (/\b[A-Z]+\b|\.\.\.|[<>[\]]|--socket|--bundle/.test(command)) continue
      if (commands.has(await subcommandThatWouldRun(command).catch(() => ''))) found.add(command)
    }
  }
  return [...found]
}

/** Exit code 1 reports a problem in the cluster, not a failure of the command. */
function run(host: LabHost, line: string, programs: string): Promise<string> {
  const env = {
    ...process.env,
    STARLING_SOCKET: host.socket,
    PATH: [programs, process.env.PATH].join(delimiter),
  }
  const words = ['netns', 'exec', host.namespace, 'sh', '-c', line]
  return new Promise((resolve) => {
    execFile('ip', words, { env, cwd: programs, timeout: 60_000 }, (error, _, stderr) =>
      resolve(error === null || error.code === 1 ? '' : `${error.code} ${stderr}`),
    )
  })
}
