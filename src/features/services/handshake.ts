/**
 * Tests a container's TCP port so that its application sees nothing: servers log connections that end at once, and ban
 * their source. A rule drops the handshake's last ACK, which it knows by the DSCP, and a reset takes its place.
 */

import { connect } from 'node:net'
import type { Address } from '../../core/ip/address.ts'
import { codeOf } from '../../ports/thrown.ts'
import { checkDscp } from './core/rules.ts'

interface Target {
  readonly address: Address
  readonly port: number
  readonly from?: Address
  readonly localPort?: number
}

interface Result {
  /** Undefined after an error of this host, which says nothing about the container. */
  readonly answer: 'accepted' | 'refused' | 'none' | undefined
  /** 0 unless it was accepted. Using it again keeps connection tracking at one entry. */
  readonly localPort: number
}

/** Long enough for a second SYN, so that one lost packet or a full backlog does not count. */
const timeoutMs = 2_000

const answers = new Map<string, Result['answer']>([
  ['ECONNREFUSED', 'refused'],
  ['EHOSTUNREACH', 'none'],
  ['ETIMEDOUT', 'none'],
])

export function handshake(
  { address, port, from, localPort = 0 }: Target,
  closing: AbortSignal,
): Promise<Result> {
  return new Promise((resolve) => {
    // Only a socket that is bound exists early enough to get its DSCP before the handshake.
    const localAddress = from?.text ?? (address.family === 4 ? '0.0.0.0' : '::')
    const socket = connect({
      host: address.text,
      port,
      localAddress,
      localPort,
      timeout: timeoutMs,
    })
    const end = (answer: Result['answer']): void => {
      closing.removeEventListener('abort', abort)
      resolve({ answer, localPort: answer === 'accepted' ? (socket.localPort ?? 0) : 0 })
      if (answer === 'accepted') socket.resetAndDestroy()
      else socket.destroy()
    }
    const abort = (): void => end(undefined)
    closing.addEventListener('abort', abort)
    // Node has this method since 24.15.
    socket.on('connectionAttempt', () => socket.setTypeOfService?.(checkDscp << 2))
    socket.on('connect', () => end('accepted'))
    // After a pause of the agent, the timer comes before the answer is read.
    socket.on('timeout', () => setImmediate(end, 'none'))
    socket.on('error', (error) => end(answers.get(codeOf(error))))
  })
}
