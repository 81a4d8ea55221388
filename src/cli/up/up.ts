/** Implements `starling up`, which takes a host from a new installation to working containers. */

import { appendFile, link, mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { ApiError, talkTo } from '../../adapters/api/client.ts'
import type { StatusResponse } from '../../adapters/api/proto/starling.ts'
import { writtenText } from '../../config/files/text.ts'
import { takeOption } from '../../config/flags.ts'
import {
  essentialKeys,
  parseInvitation,
  printInvitation,
  sharedKeys,
} from '../../config/invitation.ts'
import { fileVariable, invitationVariable } from '../../config/names.ts'
import type { Values } from '../../config/source.ts'
import { poolText } from '../../core/ip/pool.ts'
import { printable } from '../../core/printable.ts'
import { codeOf } from '../../ports/thrown.ts'
import { factLines } from '../layout.ts'
import { answerMs, exitCode, fail, printJson, statusOf } from '../session.ts'
import { statusText } from '../status-text.ts'
import { likelyNextHops, usedNetworks } from './host-networks.ts'
import { type Plan, planSettings, valuesOf } from './plan.ts'
import { connect, findRuntimes } from './runtimes.ts'
import { readService, startCommand, startService, variablesFile } from './service.ts'
import { UpError } from './up-error.ts'

interface Step {
  /** `settings`, `cluster`, `firewall`, `service`, `network`, or the name of a runtime. */
  readonly subject: string
  /** What was done or, in a dry run, would be done. */
  readonly text: string
}

interface Run {
  readonly isDry: boolean
  readonly isJson: boolean
  readonly say: (subject: string, text: string) => void
}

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
    const { invitation, agentCommand, code } = await bringUp(options, {
      isDry: args.includes('--dry-run'),
      isJson,
      say,
    })
    if (isJson) {
      printJson({
        steps,
        /** The value for `--join` on other hosts, with the cluster key in it. Empty in a dry run. */
        invitation,
        /** The command that starts the agent, if you must run it yourself. */
        agentCommand,
      })
      return code
    }
    if (agentCommand)
      console.log(
        `\nStart the agent, then run starling up again:\n\n    ${printable(agentCommand)}`,
      )
    if (invitation && !options.invitation)
      console.log(
        `\nRun this on the other hosts. Keep it secret, because it lets anyone join:\n\n    starling up --join ${invitation}`,
      )
    return code
  } catch (thrown) {
    if (!(thrown instanceof UpError)) throw thrown
    return fail(isJson ? { json: true } : {}, thrown.code, thrown.message)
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
  if (rest.some((arg) => arg.includes('starling-invitation:')))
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
): Promise<{ invitation: string; agentCommand: string; code: number }> {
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
  if (isDry) return { invitation: '', agentCommand: '', code: await connectRuntimes(plan, run) }
  if (agentCommand)
    return {
      invitation: invitationOf(plan, await likelyNextHops(plan.config)),
      agentCommand,
      code: exitCode.fine,
    }
  // Runtimes come last: a host that has not reached its cluster may still get another subnet.
  const { nextHops } = await awaitPath(plan, options.timeoutMs, run)
  return {
    invitation: invitationOf(plan, nextHops),
    agentCommand,
    code: await connectRuntimes(plan, run),
  }
}

/** Returns false if no agent runs. Throws if one runs with other settings. */
async function runsAsPlanned(plan: Plan): Promise<boolean> {
  const answer = await talkTo(plan.config.socket, (agent) => agent.call('Settings', {}, answerMs))
  if (answer instanceof ApiError) {
    if (answer.isAbsence) return false
    throw new UpError(answer.code, answer.message)
  }
  const running = new Map(answer.settings.map(({ key, values }) => [key, values.join()]))
  const compared = ['cluster', 'clusterKeyFile', 'pool', 'prefixLength', 'port'] as const
  if (
    plan.files.size === 0 &&
    compared.every((key) => running.get(key) === valuesOf(plan, key).join())
  )
    return true
  throw new UpError(
    'already-running',
    'an agent runs with other settings (see starling config): stop it first; its routes stay',
  )
}

async function writeSettings(plan: Plan, { isDry, say }: Run): Promise<void> {
  const { config, files, path = variablesFile } = plan
  if (!isDry) for (const [file, text] of files) await writing(file, () => create(file, text))
  const names = [...files.keys()].join(' and ')
  say('settings', files.size === 0 ? `kept ${path}` : `${isDry ? 'would write' : 'wrote'} ${names}`)
  for (const warning of plan.warnings) say('settings', warning)
  const admission =
    config.operatorKeys.length > 0
      ? 'hosts need a certificate'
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
    const mend = process.getuid?.() === 0 ? 'check its disk and directory' : 'run it as root'
    throw new UpError('unwritable', `cannot write ${path} (${codeOf(thrown)}): ${mend}`)
  })

async function awaitPath(
  { config }: Plan,
  timeoutMs: number,
  { isJson, say }: Run,
): Promise<StatusResponse> {
  const until = performance.now() + timeoutMs
  for (; ; await sleep(200)) {
    const status = await talkTo(config.socket, statusOf)
    if (!(status instanceof ApiError) && isUp(status)) {
      const { name, claims, paths, nodes, problems } = status
      const reach =
        nodes === 1
          ? 'it is the only host so far'
          : `paths to other hosts: ${paths.works} tested and working`
      say('network', `${name} has ${claims.map(({ prefix }) => prefix).join(' and ')}; ${reach}`)
      for (const { message, mend } of problems.slice(0, 3))
        say('network', `warning: ${message} -> ${mend}`)
      return status
    }
    if (performance.now() < until) continue
    if (status instanceof ApiError)
      throw new UpError('service-failed', 'the agent does not answer: see journalctl -u starling')
    if (!isJson) console.log(`\n${statusText(status).join('\n')}\n`)
    throw new UpError(
      'not-up',
      `the network does not work after ${timeoutMs / 1_000} s: mend what starling status names, and run starling up again`,
    )
  }
}

/** Paths to agents of earlier versions cannot be tested, so convergence must do for them. */
function isUp({ convergence, problems, nodes, paths, peersConnected }: StatusResponse): boolean {
  const blocking = [
    'joined-alone',
    'forward-dropped',
    'forwarding-off',
    'firewall-failed',
    'bridge-failed',
  ]
  if (!convergence.converged || problems.some(({ code }) => blocking.includes(code))) return false
  return nodes === 1 || paths.works > 0 || (peersConnected > 0 && paths.silent === 0)
}

async function connectRuntimes({ config }: Plan, { isDry, say }: Run): Promise<number> {
  const runtimes = await findRuntimes(config)
  if (runtimes.length === 0)
    say('runtimes', 'none found; run starling up again after you install one')
  let code: number = exitCode.fine
  for (const runtime of runtimes) {
    if ('skipped' in runtime) say(runtime.name, `left alone: ${runtime.skipped}`)
    else if (isDry) say(runtime.name, `would run starling ${runtime.command.join(' ')}`)
    else {
      const { isDone, text } = await connect(runtime.command, config)
      say(runtime.name, isDone ? text : `failed: ${text}`)
      if (!isDone) code = exitCode.failed
    }
  }
  return code
}

/** Returns an empty text if this host has no address to offer. */
function invitationOf(plan: Plan, nextHops: readonly string[]): string {
  const { publicAddresses, seeds } = plan.config
  const own = [...publicAddresses.map(({ text }) => text), ...nextHops].find(
    (text) => !text.startsWith('fe80:'),
  )
  if (own === undefined) return ''
  const isSet = (key: string) =>
    plan.settings.some((each) => each.key === key && each.from !== 'default')
  const keys = sharedKeys.filter(
    (key) => isSet(key) || (essentialKeys.includes(key) && valuesOf(plan, key).length > 0),
  )
  const values = new Map(keys.map((key) => [key, valuesOf(plan, key)]))
  return printInvitation(values.set('seed', [...new Set([own, ...seeds])].slice(0, 3)))
}
