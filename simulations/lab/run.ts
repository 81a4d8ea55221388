/**
 * Implements `npm run lab -- --hosts N`, which keeps a lab running, and `npm run lab -- enter h3`, which opens a shell
 * on one of its hosts.
 */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { parseArgs } from 'node:util'
import { requireRootAndIproute } from './iproute.ts'
import { Lab } from './lab.ts'
import { LabConsole } from './lab-console.ts'
import { parseHostCount, runMainWithCleanup } from './run-with-cleanup.ts'

const labName = 'starling-lab'
const executable = new URL('../../src/starling.ts', import.meta.url).pathname

await runMainWithCleanup(main)

async function main(): Promise<number | 'stay'> {
  requireRootAndIproute()
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { hosts: { type: 'string', default: '3' } },
  })
  const [verb, host] = positionals
  if (verb === undefined) return startLab(parseHostCount(values.hosts))
  if (verb === 'enter' && host) return openShell(host)
  throw new Error('usage: npm run lab -- [--hosts N] | enter HOST')
}

async function startLab(count: number): Promise<'stay'> {
  const screen = new LabConsole()
  const lab = new Lab({ name: labName })
  screen.title(`Setting up ${count} hosts`)
  await lab.up()
  await writeCliWrapper(lab.directory)
  for (let index = 0; index < count; index += 1) await lab.addHost()
  const [first] = lab.hosts
  if (!first) throw new Error('a lab has at least one host')
  for (const host of lab.hosts) {
    await host.startAgent(['--seed', first.address])
    host.onLogLine((line) => {
      if (line.level !== 'debug') screen.event(host.name, line.msg)
    })
  }
  await Promise.all(
    lab.hosts.map((host) => host.waitForNote('claim-confirmed', { timeoutMs: 120_000 })),
  )
  screen.title('All hosts have a subnet. Enter one, and look around:')
  console.log(
    `  npm run lab -- enter ${first.name}     # then: starling status; starling routes; ip route; ping`,
  )
  console.log(`  ip netns exec ${first.namespace} ip route show proto 83`)
  console.log('Ctrl-C ends the lab and removes it.\n')
  return 'stay'
}

/** Opens a shell in the host's namespace, in which `starling` talks to that host's agent. */
async function openShell(host: string): Promise<number> {
  const directory = join(tmpdir(), labName)
  const shell = spawn(
    'ip',
    ['netns', 'exec', `${labName}-${host}`, process.env.SHELL ?? '/bin/sh'],
    {
      stdio: 'inherit',
      env: {
        ...process.env,
        PATH: `${join(directory, 'bin')}${delimiter}${process.env.PATH}`,
        STARLING_SOCKET: join(directory, host, 'starling.sock'),
        PS1: `${host}# `,
      },
    },
  )
  await once(shell, 'exit')
  return shell.exitCode ?? 1
}

async function writeCliWrapper(directory: string): Promise<void> {
  const path = join(directory, 'bin', 'starling')
  await mkdir(join(directory, 'bin'), { recursive: true })
  await writeFile(path, `#!/bin/sh\nexec '${process.execPath}' '${executable}' "$@"\n`, {
    mode: 0o755,
  })
}
