/** Runs the elections that decide which host holds each floating LAN address. */

import type { Address } from '../../../core/ip/address.ts'
import { isEqual } from '../../../core/step/equal.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { DaemonContext } from '../../../daemon/hooks.ts'
import { runRepeatedly } from '../../../ports/clock.ts'
import { type CandidateForLanAddress, LanAddressElection } from '../core/lan/election.ts'
import type { InputForLanAddressElection } from '../core/lan/lan.ts'
import { isConfirmedOwnerOfLanAddress } from '../core/listing.ts'
import type { KernelAdapterForLanAddresses } from './kernel.ts'

interface ElectionDeps {
  readonly kernel: KernelAdapterForLanAddresses
  guarded(subject: string, task: () => Promise<void>): () => Promise<void>
}

interface Running {
  readonly address: Address
  readonly election: LanAddressElection
  /** This host's bid to hold the LAN address, as last passed to `election.step`. */
  candidacy: CandidateForLanAddress | undefined
  observedAt: Millis
  /**
   * True if the actions of the last election step failed. The failed action may have been a probe, so silence must not
   * be taken to mean that the address is free.
   */
  hasFailed: boolean
}

const stepMs = 25
/** How often to poll the host's route gateways and interface MAC addresses, whose changes trigger no event. */
const readMs = 30_000

export function runLanAddressElections(
  { operator, clock, deliver, wallMs, log }: DaemonContext,
  { kernel, guarded }: ElectionDeps,
): { update(contests: readonly InputForLanAddressElection[]): void; close(): Promise<void> } {
  const running = new Map<string, Running>()
  let contests: readonly InputForLanAddressElection[] = []
  let reported: unknown
  let read = { places: '', at: 0 }
  let stepping: ReturnType<typeof runRepeatedly> | undefined

  const report = (): void => {
    const now = clock.now()
    const outcomes = [...running].map(
      ([text, { election }]) => [text, election.outcome(now)] as const,
    )
    if (!isEqual(outcomes, reported)) deliver({ type: 'lan-elected', outcomes: new Map(outcomes) })
    reported = outcomes
  }

  const readLan = guarded('read the interfaces and gateways of the LAN', async () => {
    const addresses = [...running.values()].map(({ address }) => address)
    deliver({ type: 'lan-read', ...(await kernel.read(addresses)) })
  })

  const advance = async (
    one: Running,
    candidacy: CandidateForLanAddress | undefined,
  ): Promise<void> => {
    const { address, election, observedAt } = one
    const now = clock.now()
    if (now < election.dueAt && isEqual(candidacy, one.candidacy)) return
    const { tenure } = election.outcome(now)
    const isMuted = tenure !== undefined && !isConfirmedOwnerOfLanAddress(tenure)
    const observation = candidacy && (await kernel.observe(address, { since: observedAt, isMuted }))
    one.candidacy = candidacy
    one.observedAt = now
    const moves = election.step(candidacy, one.hasFailed ? undefined : observation, clock.now())
    if (moves.includes('release')) log.info(`released the LAN address ${address.text}`)
    if (moves.includes('hold') && !tenure) log.info(`took the LAN address ${address.text}`)
    // Report the election result before adding the address to the interface. Otherwise the core would see the new
    // address and assume that the operator had configured it.
    report()
    one.hasFailed = true
    for (const move of moves) await kernel.perform(move, { address, ifindex: election.ifindex })
    one.hasFailed = false
  }

  const step = guarded('hold a LAN address', async () => {
    const all = contests
    const now = clock.now()
    for (const { address, earlier } of all.filter((each) => !running.has(each.address.text))) {
      const election = new LanAddressElection({ ...earlier, wallMs: wallMs() }, now)
      running.set(address.text, {
        address,
        election,
        candidacy: undefined,
        observedAt: now,
        hasFailed: false,
      })
    }
    const places = all
      .map(({ address, candidacy }) => `${address.text} ${candidacy?.ifindex}`)
      .join()
    if (places !== '' && (places !== read.places || now >= read.at + readMs)) {
      read = { places, at: now }
      void readLan()
    }
    for (const [text, one] of running) {
      const contest = all.find(({ address }) => address.text === text)
      await advance(one, contest?.candidacy)
      if (!contest) running.delete(text)
    }
    report()
  })

  return {
    update(latest) {
      contests = latest
      stepping ??= runRepeatedly(clock, async () => {
        await step()
        if (running.size > 0 || contests.length > 0) return stepMs
        stepping = undefined
        return undefined
      })
    },
    async close() {
      await stepping?.stop()
      // If the node has left the cluster, run the elections once more to release the LAN addresses that it holds for
      // services. If the agent is only stopping, the host keeps those addresses.
      if (operator.view().phase === 'left') await step()
    },
  }
}
