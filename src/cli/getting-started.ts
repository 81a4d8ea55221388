/** Implements `starling` without a command: introduces the program, checks for an agent, and shows the first steps. */

import { hasListener } from '../api/socket.ts'
import { socketPathFromEnvironment } from '../config/socket-path.ts'
import { toPrintable } from '../core/text/printable.ts'
import { exitCode } from './session.ts'

export async function printGettingStarted(): Promise<number> {
  const socket = socketPathFromEnvironment()
  const isAgentRunning = await hasListener(socket)
  const message =
    'starling gives every host a subnet for its containers, and routes to all other hosts.'
  console.log(message)
  console.log(
    `\n${(isAgentRunning ? stepsWithRunningAgent(socket) : stepsWithoutAgent).map(lineText).join('\n')}`,
  )
  return exitCode.success
}

type Line = string | readonly [command: string, about: string]

const helpHint: Line = ['starling --help', 'all commands; starling COMMAND --help explains one']

const stepsWithoutAgent: readonly Line[] = [
  'No agent runs on this host. As root:',
  ['starling up', 'start a cluster, and print the line for the other hosts'],
  ['starling up --join', 'join a cluster, with the invitation from that line'],
  helpHint,
]

const stepsWithRunningAgent = (socket: string): readonly Line[] => [
  `An agent runs on this host, on ${toPrintable(socket)}:`,
  ['starling status', 'is all well? if not, what to do'],
  ['starling peers', 'the hosts of the cluster'],
  ['starling ip list', 'addresses of the containers of this host'],
  helpHint,
]

const lineText = (line: Line): string =>
  typeof line === 'string' ? line : `  ${line[0].padEnd(28)}${line[1]}`
