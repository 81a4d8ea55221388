/**
 * Tests a container's TCP port without the application noticing, because servers may log or ban clients that disconnect
 * immediately. A firewall rule recognizes the handshake's final ACK by its DSCP and drops it, and the agent then sends
 * a reset.
 */

import { connect } from 'node:net'
import type { Address } from '../../core/ip/address.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { dscpOfReadinessChecks } from './core/rules.ts'

interface ProbeTarget {
  readonly address: Address
  readonly port: number
  readonly from?: Address
  readonly localPort?: number
}

interface ProbeResult {
  /** The result of the connection attempt. Undefined after a local error, which proves nothing about the container. */
  readonly answer: 'accepted' | 'refused' | 'none' | undefined
  /**
   * The connection's source port if it was accepted, otherwise 0. The next check can reuse this port, so that it does
   * not create another conntrack entry.
   */
  readonly localPort: number
}

/**
 * The connection timeout. It allows for one retransmitted SYN, so that a lost packet or a full backlog does not fail
 * the check.
 */
const timeoutMs = 2_000

const answersByErrorCode = new Map<string, ProbeResult['answer']>([
  ['ECONNREFUSED', 'refused'],
  ['EHOSTUNREACH', 'none'],
  ['ETIMEDOUT', 'none'],
])

export function probeTcpPort(
  { address, port, from, localPort = 0 }: ProbeTarget,
  closeSignal: AbortSignal,
): Promise<ProbeResult> {
  return new Promise((resolve) => {
    // Bind explicitly, so that the socket exists early enough to set its DSCP before the handshake.
    const localAddress = from?.text ?? (address.family === 4 ? '0.0.0.0' : '::')
    const socket = connect({
      host: address.text,
      port,
      localAddress,
      localPort,
      timeout: timeoutMs,
    })
    const end = (answer: ProbeResult['answer']): void => {
      closeSignal.removeEventListener('abort', abort)
      resolve({ answer, localPort: answer === 'accepted' ? (socket.localPort ?? 0) : 0 })
      if (answer === 'accepted') socket.resetAndDestroy()
      else socket.destroy()
    }
    const abort = (): void => end(undefined)
    closeSignal.addEventListener('abort', abort)
    // Use `?.` because Node versions before 24.15 lack `setTypeOfService`.
    socket.on('connectionAttempt', () => socket.setTypeOfService?.(dscpOfReadinessChecks << 2))
    socket.on('connect', () => end('accepted'))
    // Allow one more round of I/O before giving up. If the process was paused, the timeout fires before a reply that
    // has already arrived is read.
    socket.on('timeout', () => setImmediate(end, 'none'))
    socket.on('error', (error) => end(answersByErrorCode.get(errorCodeOf(error))))
  })
}
