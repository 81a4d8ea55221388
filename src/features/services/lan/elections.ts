/** Runs the elections that decide which host holds each floating LAN address. */

import type { Address } from '../../../core/ip/address.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { DaemonContext } from '../../../daemon/hooks.ts'
import { runRepeatedly } from '../../../ports/clock.ts'
import {
  type CandidateForLanAddress,
  LanAddressElection,
} from '../core/lan/lan-address-election.ts'
import type { InputForLanAddressElection } from '../core/lan/lan-address-planner.ts'
import { SharedProbeState } from '../core/lan/prober.ts'
import { isConfirmedOwnerOfLanAddress } from '../core/listing.ts'
import type { KernelAdapterForLanAddresses } from './kernel-adapter-for-lan-addresses.ts'

interface ElectionDeps {
  readonly kernel: KernelAdapterForLanAddresses
  guardTask(subject: string, task: () => Promise<void>): () => Promise<void>
}

interface RunningElection {
  readonly address: Address
  readonly election: LanAddressElection
  /** This host's bid to hold the LAN address, as last passed to `election.step`. */
  candidacy: CandidateForLanAddress | undefined
  observedAt: Millis
  /**
   * True if I/O failed in the election's last step. A missing ARP or NDP reply proves nothing after a failure, because
   * our probe may never have been sent.
   */
  hasFailed: boolean
  /** Why the last probe could not be sent. It is kept between probes, so that the problem does not come and go. */
  probeError?: unknown
}

const stepIntervalMs = 25
/** How often to poll the host's route gateways and interface MAC addresses, whose changes trigger no event. */
const lanPollIntervalMs = 30_000

export function runLanAddressElections(
  { agentControl, clock, deliver, wallMs, log }: DaemonContext,
  { kernel, guardTask }: ElectionDeps,
): { update(inputs: readonly InputForLanAddressElection[]): void; close(): Promise<void> } {
  const running = new Map<string, RunningElection>()
  const sharedByFamily = { 4: new SharedProbeState(), 6: new SharedProbeState() }
  let contests: readonly InputForLanAddressElection[] = []
  let reported: unknown
  let lastLanRead = { places: '', at: 0 }
  let stepLoop: ReturnType<typeof runRepeatedly> | undefined

  const reportOutcomes = (): void => {
    const outcomes = [...running].map(([text, { election }]) => [text, election.outcome] as const)
    if (!isDeepEqual(outcomes, reported))
      deliver({ type: 'lan-elected', outcomes: new Map(outcomes) })
    reported = outcomes
  }

  const readLan = guardTask('read the interfaces and gateways of the LAN', async () => {
    const addresses = [...running.values()].map(({ address }) => address)
    deliver({ type: 'lan-read', ...(await kernel.readInterfaceInfo(addresses)) })
  })

  const stepElection = async (
    state: RunningElection,
    candidacy: CandidateForLanAddress | undefined,
  ): Promise<void> => {
    const { address, election, observedAt } = state
    const now = clock.now()
    if (now < election.nextStepAt && isDeepEqual(candidacy, state.candidacy)) return
    const { tenure } = election.outcome
    const isMuted = tenure !== undefined && !isConfirmedOwnerOfLanAddress(tenure)
    const observation = candidacy && (await kernel.observe(address, { since: observedAt, isMuted }))
    state.candidacy = candidacy
    state.observedAt = now
    const actions = election.step(candidacy, state.hasFailed ? undefined : observation, clock.now())
    if (actions.includes('release')) log.info(`released the LAN address ${address.text}`)
    if (actions.includes('hold') && !tenure) log.info(`took the LAN address ${address.text}`)
    // Report the election result before adding the address to the interface. Otherwise the core would see the new
    // address and assume that the operator had configured it.
    if (actions.length > 0) reportOutcomes()
    state.hasFailed = true
    if (!candidacy || actions.includes('probe')) state.probeError = undefined
    for (const action of actions)
      await kernel.perform(action, { address, ifindex: election.ifindex }).catch((thrown) => {
        if (action === 'probe') state.probeError = thrown
        throw thrown
      })
    state.hasFailed = false
    if (actions.includes('probe') || actions.includes('announce'))
      sharedByFamily[address.family].budget.recordDeparture(clock.now())
  }

  const stepAllElections = guardTask('hold a LAN address', async () => {
    const all = contests
    const now = clock.now()
    for (const { address, earlier } of all.filter((each) => !running.has(each.address.text))) {
      const election = new LanAddressElection(
        { ...earlier, wallMs: wallMs() },
        sharedByFamily[address.family],
        now,
      )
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
    if (
      places !== '' &&
      (places !== lastLanRead.places || now >= lastLanRead.at + lanPollIntervalMs)
    ) {
      lastLanRead = { places, at: now }
      void readLan()
    }
    for (const [text, one] of running) {
      const contest = all.find(({ address }) => address.text === text)
      await stepElection(one, contest?.candidacy)
      if (!contest) running.delete(text)
    }
    reportOutcomes()
    for (const { probeError } of running.values()) if (probeError) throw probeError
  })

  return {
    update(latest) {
      contests = latest
      stepLoop ??= runRepeatedly(clock, async () => {
        await stepAllElections()
        if (running.size > 0 || contests.length > 0) return stepIntervalMs
        stepLoop = undefined
        return undefined
      })
    },
    async close() {
      await stepLoop?.stop()
      // If the node has left the cluster, run the elections once more to release the LAN addresses that it holds for
      // services. If the agent is only stopping, the host keeps those addresses.
      if (agentControl.view().phase === 'left') await stepAllElections()
    },
  }
}
