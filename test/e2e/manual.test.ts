/** Runs the manual's commands as written, in a cluster of three hosts. */

import assert from 'node:assert/strict'
import { chmod, readdir, readFile, writeFile } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import { test } from 'node:test'
import { executable, type LabHost } from '../../simulations/lab/host.ts'
import { type LabProgramResult, runAllowingFailure } from '../../simulations/lab/programs.ts'
import { subcommandThatWouldRun } from '../cli/command-line.ts'
import { commandsIn } from '../docs/markdown.ts'
import { isHealthy, startHosts, until, waitUntilReady, withLab } from './lab.ts'

/** All commands, except those that end the agent, need another machine or never end. */
const commands: ReadonlySet<string> = new Set([
  ...['status', 'claims', 'routes', 'peers', 'explain', 'config', 'doctor', 'help', 'completion'],
  ...['announce', 'withdraw', 'evict', 'purge', 'resync', 'ip list', 'ip allocate', 'ip release'],
])

/**
 * The commands that must exit with 1 in this cluster, with all that they print on standard error. A crash exits with 1
 * too, but prints a stack trace there.
 */
const refusals: ReadonlyMap<string, RegExp> = new Map([
  // No container has these addresses, so the answer on standard output is that no packet passes.
  ['starling explain 10.48.0.220 10.48.7.14', /^$/],
  ['starling explain web db --port 5432', /^starling: no node is named web, .*\n$/],
  ['starling explain web.store api.store', /^starling: no node is named web\.store, .*\n$/],
  ['starling evict h3', /^starling: h3 is alive and connected: .*\n$/],
])

test('the commands of the manual run as written', () =>
  withLab('manual', async (lab) => {
    const hosts = await waitUntilReady(await startHosts(lab, 3, ['--pool', '10.48.0.0/12']))
    const [host] = hosts
    assert.ok(host)
    const program = join(lab.directory, 'starling')
    await writeFile(program, `#!/bin/sh\nexec '${process.execPath}' '${executable}' "$@"\n`)
    await chmod(program, 0o755)
    const lines = await commandLines()
    assert.ok(lines.length > 15, `only ${lines.length} commands were found`)
    assert.deepEqual(
      [...refusals.keys()].filter((line) => !lines.includes(line)),
      [],
    )
    const faults: string[] = []
    for (const line of lines) {
      for (const each of hosts)
        await until(`${each.name} is well before ${line}`, () => isHealthy(each))
      const { exitCode, stdout, stderr } = await run(host, line, lab.directory)
      const refusal = refusals.get(line)
      const isRight = refusal
        ? exitCode === 1 && refusal.test(stderr)
        : exitCode === 0 && stderr === ''
      if (!isRight) faults.push(`${line}: exit code ${exitCode}\n${stdout}${stderr}`)
      if (line === 'starling purge') await host.cli('resync')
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

function run(host: LabHost, line: string, programs: string): Promise<LabProgramResult> {
  const env = { STARLING_SOCKET: host.socket, PATH: [programs, process.env.PATH].join(delimiter) }
  // Without pipefail, the end of a pipeline would hide a failure at its start.
  const shell = ['bash', '-o', 'pipefail', '-c', line]
  const options = { env, cwd: programs, timeoutMs: 60_000 }
  return runAllowingFailure(['ip', 'netns', 'exec', host.namespace, ...shell], options)
}
