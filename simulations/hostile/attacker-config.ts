/** What the attacker knows when it starts: its victims and the cluster's secrets. */

export interface AttackerConfig {
  /** Name of the attack. */
  readonly attack: string
  readonly cluster: string
  readonly port: number
  /** The cluster key as 64 hex digits, or undefined if the attacker does not know it. */
  readonly clusterKey: string | undefined
  /** The token for joining the cluster. Undefined if the cluster requires none, and empty to connect without it. */
  readonly token: string | undefined
  /** The attacker's own addresses. It normally uses the first. */
  readonly addresses: readonly string[]
  readonly victims: readonly Victim[]
}

export interface Victim {
  readonly name: string
  readonly address: string
}

/** The line that the attacker prints when the attack is done. It then keeps its connections open until stdin closes. */
export const attackFinishedMessage = 'done'

/** The line that the attacker prints for each connection to a port on which it poses as somebody else. */
export const decoyContactedMessage = 'hit'

/** The line that the attacker prints once it has reached a victim. An attack that reaches nobody proves nothing. */
export const victimReachedMessage = (address: string): string => `reached ${address}`
