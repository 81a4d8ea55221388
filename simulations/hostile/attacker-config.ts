/** What the attacker knows when it starts: its victims and the cluster's secrets. */

export interface AttackerConfig {
  /** Name of the attack. */
  readonly attack: string
  readonly cluster: string
  readonly port: number
  /** The cluster key as 64 hex digits, or undefined if the attacker does not know it. */
  readonly clusterKey: string | undefined
  /**
   * The attacker's token for joining the cluster. Undefined if the cluster requires no token, and empty if it requires
   * one that the attacker lacks.
   */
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

/** The line that the attacker prints when it has tricked an agent into connecting to a third party's address. */
export const decoyContactedMessage = 'hit'
