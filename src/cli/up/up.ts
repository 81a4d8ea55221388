/** Implements `starling up`, which takes a host from a new installation to working containers. */

import { appendFile, link, mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import type { StatusResponse } from '../../adapters/api/proto/starling.ts'
import { writtenText } from '../../config/files/text.ts'
import { takeOption } from '../../config/flags.ts'
import { parseInvitation } from '../../config/invitation.ts'
import { fileVariable, invitationVariable } from '../../config/names.ts'
import type { Values } from '../../config/source.ts'
import { poolText } from '../../core/ip/pool.ts'
import { printable } from '../../core/text/printable.ts'
import { verdictOf } from '../../messages/status/verdict.ts'
import { codeOf } from '../../ports/thrown.ts'
import { factLines } from '../layout.ts'
import { exitCode, fail, printJson } from '../session.ts'
import { hasLink, likelyNextHops, usedNetworks } from './host-networks.ts'
import { invitationOf, livingSeeds } from './invitation.ts'
import { commandToSet, type Plan, planSettings } from './plan.ts'
import {
  isKeyNewer,
  isRefusedByAll,
  isUp,
  nodesOf,
  reachText,
  runsAsPlanned,
  statusOnceUp,
} from './running-agent.ts'
import { connect, type Found, findRuntimes } from './runtimes.ts'
import { readService, startCommand, startService, variablesFile } from './service.ts'
import { UpError } from './up-error.ts'

interface Step {
  /** `settings`, `cluster`, `firewall`, `service`, `network`, `warning`, `runtimes`, or the name of a runtime. */
  readonly subject: string
  /** The step's result. In a dry run, the planned action. */
  readonly text: string
}

interface Run {
  readonly isDry: boolean
  readonly say: (subject: string, text: string) => void
}

const asJson = { json: true } as const
const others = ['--json', '--dry-run', '--join', '--join-file', '--timeout']

export async function up(args: readonly string[]): Promise<number> {
  const isJson = args.includes('--json')
  const steps: Step[] = []
  const say: Run['say'] = (subject, text) => {
    steps.push({ subject, text })
    if (!isJson) console.log(factLines([[subject, text]]).join('\n'))
  }
  try {
    const options = await readOptions(args)
    const {
      invitation,
      agentCommand,
      dockerDns = [],
      code,
    } = await bringUp(options, {
      isDry: args.includes('--dry-run'),
      say,
    })
    if (isJson) {
      printJson({
        steps,
        /** The value for `--join` on other hosts, with the cluster key in it. Empty in a dry run. */
        invitation,
        /** The command that starts the agent, if you must run it yourself. */
        agentCommand,
        /** Lines that say how Docker gets the agent's resolver. Empty without Docker or `dns`. */
        dockerDns,
      })
      return code
    }
    if (dockerDns.length > 0) console.log(['', ...dockerDns.map(printable)].join('\n'))
    if (agentCommand)
      console.log(
        `\nStart the agent, then run starling up again:\n\n    ${printable(agentCommand)}`,
      )
    if (invitation && !options.invitation)
      console.log(
        `\nRun this on the other hosts. Keep it secret, because it holds the cluster's key:\n\n    starling up --join ${invitation}`,
      )
    return code
  } catch (thrown) {
    if (!(thrown instanceof UpError)) throw thrown
    return fail(isJson ? asJson : {}, thrown.code, thrown.message)
  }
}

interface Options {
  readonly args: readonly string[]
  readonly invitation: Values | undefined
  readonly timeoutMs: number
}

async function readOptions(args: readonly string[]): Promise<Options> {
  const word = takeOption(args, '--join')
  const file = takeOption(word.rest, '--join-file')
  const { value: seconds = '60', rest } = takeOption(file.rest, '--timeout')
  if (!/^[0-9]{1,4}$/.test(seconds))
    throw new UpError('usage', '--timeout needs a whole number of seconds')
  if (word.value !== undefined && file.value !== undefined)
    throw new UpError('usage', 'give --join or --join-file, not both')
  // Ignoring an invitation that lacks its flag would start a second cluster, and quoting it would show the key.
  if (rest.some((arg) => /starling-invitation:|^eyJ/.test(arg)))
    throw new UpError('usage', 'give the invitation once, after --join')
  const read = (path: string) =>
    readFile(path).then(writtenText, (thrown) => {
      throw new UpError(
        'usage',
        `cannot read --join-file (${codeOf(thrown)}): name a file with the invitation`,
      )
    })
  const text =
    file.value === undefined
      ? (word.value ?? process.env[invitationVariable])
      : await read(file.value)
  const invitation = text === undefined ? undefined : parseInvitation(text)
  if (typeof invitation === 'string') throw new UpError('usage', invitation)
  return { args: rest, invitation, timeoutMs: Number(seconds) * 1_000 }
}

async function bringUp(
  options: Options,
  run: Run,
): Promise<{ invitation: string; agentCommand: string; dockerDns?: string[]; code: number }> {
  const { isDry, say } = run
  const [service, used] = await Promise.all([readService(), usedNetworks()])
  const plan = planSettings({
    ...options,
    others,
    env: process.env,
    serviceEnv: service ?? {},
    used,
  })
  const isRunning = await runsAsPlanned(plan)
  const link = plan.config.interface
  if (plan.files.size > 0 && link && !(await hasLink(link)))
    throw new UpError('usage', `this host has no interface ${link}: ip link lists them`)
  await writeSettings(plan, run)
  if (service && plan.path && !service[fileVariable]) {
    if (!isDry)
      await writing(variablesFile, () =>
        appendFile(variablesFile, `\n${fileVariable}=${plan.path}\n`),
      )
    say('service', `${isDry ? 'would add' : 'added'} ${fileVariable} to ${variablesFile}`)
  }
  if (isRunning) say('service', 'the agent is running')
  else if (!service)
    say('service', 'not started: systemd does not run here, or lacks starling.service')
  else {
    if (!isDry) await startService()
    say('service', `${isDry ? 'would run' : 'ran'} ${startCommand.join(' ')}`)
  }
  const agentCommand = isRunning || service ? '' : `starling agent --config ${plan.path}`
  if (isDry)
    return {
      invitation: '',
      agentCommand: '',
      code: await connectRuntimes(await findRuntimes(plan.config), plan, run),
    }
  if (agentCommand)
    return {
      invitation: invitationOf(plan, await likelyNextHops(plan.config), plan.config.seeds),
      agentCommand,
      code: exitCode.fine,
    }
  // Runtimes come last: a host that has not reached its cluster may still get another subnet.
  const { nextHops, natAddress, dns } = await awaitPath(
    plan,
    { timeoutMs: options.timeoutMs, hasService: service !== undefined },
    run,
  )
  const seeds = await livingSeeds(plan.config.seeds, await nodesOf(plan.config.socket))
  const runtimes = await findRuntimes(plan.config)
  const connected = runtimes.filter((each) => 'command' in each)
  return {
    // At another site, this host's private address would lead elsewhere.
    invitation: invitationOf(plan, [...(natAddress ? seeds : []), ...nextHops], seeds),
    agentCommand,
    dockerDns: connected.flatMap(({ runtime }) => (dns && runtime.dnsAdvice?.(dns)) ?? []),
    code: await connectRuntimes(runtimes, plan, run),
  }
}

async function writeSettings(plan: Plan, { isDry, say }: Run): Promise<void> {
  const { config, files, path = variablesFile } = plan
  if (!isDry) for (const [file, text] of files) await writing(file, () => create(file, text))
  const names = [...files.keys()].join(' and ')
  say('settings', files.size === 0 ? `kept ${path}` : `${isDry ? 'would write' : 'wrote'} ${names}`)
  for (const warning of plan.warnings) say('warning', warning)
  const admission =
    config.operatorKeys.length > 0
      ? 'hosts need a certificate, or --join-token beside --join'
      : config.clusterKey
        ? 'hosts need the key'
        : 'there is no key, so anyone may join'
  say('cluster', `pool ${config.pools.map(poolText).join(' and ')}; ${admission}`)
  const state = (isOn: boolean | undefined) => (isOn ? 'on' : 'off')
  say(
    'firewall',
    `masquerade is ${state(config.firewall?.masquerades)}, openForward is ${state(config.firewall?.opens)}`,
  )
}

/** The file appears whole or not at all, and never replaces another. */
async function create(path: string, text: string): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o700 })
  const temporary = `${path}.${crypto.randomUUID()}`
  try {
    await writeFile(temporary, text, { mode: 0o600, flag: 'wx', flush: true })
    await link(temporary, path)
  } finally {
    await rm(temporary, { force: true })
  }
}

const writing = (path: string, write: () => Promise<void>): Promise<void> =>
  write().catch((thrown) => {
    const fix = process.getuid?.() === 0 ? 'check its disk and directory' : 'run it as root'
    throw new UpError('unwritable', `cannot write ${path} (${codeOf(thrown)}): ${fix}`)
  })

async function awaitPath(
  plan: Plan,
  { timeoutMs, hasService }: { readonly timeoutMs: number; readonly hasService: boolean },
  { say }: Run,
): Promise<StatusResponse> {
  const status = await statusOnceUp(plan.config.socket, timeoutMs)
  say('network', isUp(status) ? reachText(status) : verdictOf(status).text)
  for (const { message, code, mend: fix } of status.problems.slice(0, 3))
    say('warning', `${message} [${code}] -> ${fix}`)
  if (isKeyNewer(plan, status))
    say(
      'warning',
      'the key file is newer than the agent: restart the agent before you invite a host',
    )
  if (isUp(status)) return status
  const fix = 'fix what starling status names, and run starling up again'
  if (isRefusedByAll(status)) {
    if (status.encryption) throw new UpError('not-up', `no other host encrypts: ${fix}`)
    const set = commandToSet(plan, 'encrypt', 'required')
    const steps = hasService
      ? `run: ${set} && systemctl restart starling && starling up`
      : `run this, restart the agent, and run starling up again: ${set}`
    throw new UpError('not-up', `the cluster requires encryption, which is off here; ${steps}`)
  }
  throw new UpError('not-up', `the network does not work after ${timeoutMs / 1_000} s: ${fix}`)
}

async function connectRuntimes(
  runtimes: readonly Found[],
  { config }: Plan,
  { isDry, say }: Run,
): Promise<number> {
  if (runtimes.length === 0)
    say('runtimes', 'none found; run starling up again after you install one')
  let code: number = exitCode.fine
  for (const { runtime, ...connection } of runtimes) {
    if ('skipped' in connection) say(runtime.name, `left alone: ${connection.skipped}`)
    else if (isDry) say(runtime.name, `would run starling ${connection.command.join(' ')}`)
    else {
      const { isDone, text } = await connect(connection.command, config)
      say(runtime.name, isDone ? text : `failed: ${text}`)
      if (!isDone) code = exitCode.failed
    }
  }
  return code
}
