/** Runs DNS clients and servers in namespaces of the lab. None of them sees this machine's resolv.conf. */

import { spawn } from 'node:child_process'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { path } from '../../setup/machine.ts'
import { executable, type LabHost } from './host.ts'
import { pidsIn } from './iproute.ts'
import { until } from './poll.ts'
import { run, runAllowingFailure, stopProcess } from './programs.ts'

interface Namespaced {
  readonly namespace: string
}

const netnsExecPrefix = ({ namespace }: Namespaced): string[] => ['ip', 'netns', 'exec', namespace]

export const resolvConfPathOf = ({ directory }: LabHost): string => join(directory, 'resolv.conf')

/**
 * Returns a command that mounts `file` over resolv.conf. The mount is private, because `ip netns exec` creates a mount
 * namespace.
 */
const mountResolvConfCommand = (file: string): string => `mount --bind '${file}' /etc/resolv.conf`

/** Starts the agent with `--dns`, and with a resolv.conf that is empty until the caller writes it. */
export async function startAgentWithDns(
  host: LabHost,
  options: readonly string[],
  program = executable,
): Promise<void> {
  await mkdir(host.directory, { recursive: true })
  await writeFile(resolvConfPathOf(host), '', { flag: 'a' })
  const script = `${mountResolvConfCommand(resolvConfPathOf(host))} && exec "$@"`
  await host.startAgent(['--dns', ...options], program, ['sh', '-c', script, 'sh'])
}

export const resolverPidOf = ({ namespace }: Namespaced): Promise<number> =>
  until('one resolver runs', async () => {
    const nameOf = (pid: number) => readFile(`/proc/${pid}/comm`, 'utf8').catch(() => '')
    const all = await pidsIn(namespace)
    const names = await Promise.all(all.map(nameOf))
    const [pid, another] = all.filter((_, at) => names[at]?.startsWith('starling-resolv'))
    return another ? undefined : pid
  })

/** Runs a shell command with `file` as its resolv.conf. Returns the output even if the command fails. */
export const runWithResolvConf = async (
  host: Namespaced,
  file: string,
  command: string,
): Promise<string> =>
  (
    await runAllowingFailure([
      ...netnsExecPrefix(host),
      'sh',
      '-c',
      `${mountResolvConfCommand(file)} && ${command}`,
    ])
  ).stdout

export interface DigResult {
  /** The response code, such as NXDOMAIN. Empty if there was no response. */
  readonly status: string
  /** The data of each answer, sorted. */
  readonly answers: readonly string[]
  readonly output: string
}

export async function dig(
  client: Namespaced,
  server: string,
  ...args: string[]
): Promise<DigResult> {
  const options = ['-r', '+tries=1', '+timeout=8', '+noall', '+comments', '+answer']
  const { stdout } = await runAllowingFailure([
    ...netnsExecPrefix(client),
    'dig',
    ...options,
    `@${server}`,
    ...args,
  ])
  const records = stdout.split('\n').filter((line) => line !== '' && !line.startsWith(';'))
  return {
    status: /status: (\w+)/.exec(stdout)?.[1] ?? '',
    answers: records.map((line) => line.split(/\s+/).at(-1) ?? '').sort(),
    output: stdout,
  }
}

/** Starts a dnsmasq that is configured only by `options`, and resolves once it responds at `address`. */
export async function startDnsmasq(
  host: Namespaced,
  address: string,
  options: readonly string[],
): Promise<AsyncDisposable> {
  const isolationFlags = ['--conf-file=', '--no-resolv', '--no-hosts', '--pid-file=', '--user=root']
  const words = [
    ...netnsExecPrefix(host),
    'dnsmasq',
    '--keep-in-foreground',
    ...isolationFlags,
    ...options,
  ]
  const child = spawn('ip', words.slice(1), { env: { PATH: path }, stdio: 'inherit' })
  await until('dnsmasq answers', async () => (await dig(host, address, 'up.test')).status !== '')
  return { [Symbol.asyncDispose]: () => stopProcess(child) }
}

/** Runs dnsperf with the queries in `file`, keeping at most `open` queries outstanding. */
export async function dnsperf(
  client: Namespaced,
  server: string,
  {
    file,
    seconds,
    open,
    more = [],
  }: { file: string; seconds: number; open: number; more?: readonly string[] },
): Promise<{ perSecond: number; sent: number; answered: number }> {
  const words = ['-s', server, '-d', file, '-l', `${seconds}`, '-q', `${open}`, '-t', '1']
  const output = await run([...netnsExecPrefix(client), 'dnsperf', ...words, ...more])
  const extractNumber = (pattern: RegExp) => Number(pattern.exec(output)?.[1] ?? 0)
  return {
    perSecond: extractNumber(/Queries per second: +([\d.]+)/),
    answered: extractNumber(/NOERROR (\d+)/),
    sent: extractNumber(/Queries sent: +(\d+)/),
  }
}
