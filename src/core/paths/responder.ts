/** Takes part in the tests that another agent leads. */

import type { NodeId } from '../records/record.ts'
import type { Context } from '../step/context.ts'
import type { Overload } from '../step/overload.ts'
import type { Millis } from '../step/rng.ts'
import { isEncrypted } from './candidates.ts'
import { natOf } from './diagnosis.ts'
import { probeBytesMin } from './mtu-search.ts'
import type { Outbox } from './outbox.ts'
import type { Path } from './path.ts'
import type { PathMessage, Readiness } from './probe.ts'
import type { TestSchedule } from './test-schedule.ts'
import type { Tester, TesterWorld } from './tester.ts'

/** A healthy agent has read or written its kernel by then. */
const startMs = 3_000

interface ResponderWorld extends TesterWorld {
  readonly tester: Tester
  readonly schedule: TestSchedule
  readonly outbox: Outbox
  readonly overload: Overload
}

export class Responder {
  readonly #context: Context
  readonly #world: TesterWorld
  readonly #tester: Tester
  readonly #schedule: TestSchedule
  readonly #outbox: Outbox
  readonly #overload: Overload
  /** Since when this host has not been ready for the other agent's latest test. */
  readonly #unready = new WeakMap<Path, { readonly test: number; readonly since: Millis }>()

  constructor(context: Context, world: ResponderWorld) {
    this.#context = context
    this.#world = world
    this.#tester = world.tester
    this.#schedule = world.schedule
    this.#outbox = world.outbox
    this.#overload = world.overload
  }

  handle(sender: NodeId, message: PathMessage): void {
    const peer = this.#outbox.receive(sender, message)
    if (!peer) return
    const { step, family, seenAt } = message
    const { paths, isOwnAddress } = this.#world
    const path = paths.get(peer, family)
    this.#context.wake('paths')
    if (path) {
      const here = seenAt && !isOwnAddress(seenAt) ? seenAt : undefined
      path.nat = natOf(
        { here: paths.here, there: path.record },
        { here, there: this.#outbox.seenAt(peer) },
      )
    }
    if (step === 'check' || step === 'try') {
      const reply = this.#reply(path, message)
      if (reply) this.#outbox.send(peer, { ...message, step: reply })
    } else if (path) this.#handleResult(path, step, message)
  }

  #reply(path: Path | undefined, message: PathMessage): Readiness | 'differs' | undefined {
    const { now } = this.#context
    if (now < this.#overload.until) return path ? this.#putOff(path) : 'unable'
    if (!path || path.isUndecided) return this.#unprepared(path)
    const reply = this.#follow(path, message)
    if (reply !== 'unready') return reply
    const last = this.#unready.get(path)
    const since = last?.test === message.test ? last.since : now
    this.#unready.set(path, { test: message.test, since })
    // The other agent would conclude that the route is missing, when only a write or a trial address is.
    const isExcused = this.#world.isBusy() || path.sharesGateway
    return isExcused && now > since + startMs ? this.#putOff(path) : reply
  }

  /** An agent that is behind proves nothing by its silence. It tests the path itself when it has caught up. */
  #putOff(path: Path): 'unable' | undefined {
    // `unable` would make the other agent forget that the path is silent.
    if (path.isSilent) return undefined
    this.#tester.owed.add(path)
    this.#schedule.add(path, 'retry')
    return 'unable'
  }

  /** An agent that cannot read its kernel knows nothing about the route, which may well carry traffic. */
  #unprepared(path: Path | undefined): Readiness {
    const { now, startedAt } = this.#context
    const isBlind = path !== undefined || !this.#context.isMet('kernel')
    return isBlind && now > startedAt + startMs ? 'unable' : 'unready'
  }

  #follow(
    path: Path,
    { step, candidate: id, mtu, sharesGateway = false }: PathMessage,
  ): Readiness | 'differs' | undefined {
    if (!path.current || !path.subnet) return 'unready'
    this.#world.paths.chooseProbeAddresses(path)
    if (sharesGateway !== path.sharesGateway) return 'unable'
    const leads = this.#tester.tests.get(path)?.test.plan.purpose === 'try'
    if (step === 'check' && path.trial && !leads) {
      // The result of the other agent's trial was lost, but this question shows it.
      if (id === path.trial.id) this.#tester.use(path, path.trial)
      else this.#tester.change(path, { trial: undefined })
    }
    const candidate = (step === 'try' ? path.candidates : [path.current]).find(
      (one) => one?.id === id,
    )
    // Only the records decide which encrypted candidates exist, and they agree again in a moment.
    if (isEncrypted(path.current) && !path.candidates.some((one) => one.id === id)) return 'unready'
    if (!candidate) return 'differs'
    if (step === 'try') {
      if (leads && this.#context.config.self < path.node) return undefined
      // The test that has to give way may be measuring the MTU.
      if (this.#tester.tests.has(path) && !path.isSilent) this.#schedule.add(path, 'news')
      this.#tester.end(path)
      this.#tester.change(path, { trial: candidate })
      this.#tester.limit(path, 'trial')
    } else if (path.trial) return 'unready'
    else if (path.state === 'works' && mtu !== path.mtu)
      this.#schedule.add(path, mtu < path.mtu ? 'news' : 'retry')
    // Only a test of its own shows this host that its kernel lets probes out again.
    if (this.#tester.refusal(path) !== undefined) this.#schedule.add(path, 'retry')
    const readiness = this.#tester.readiness(path, candidate)
    // A stateful firewall takes the other agent's probes for replies to this one.
    if (readiness === 'ready') this.#outbox.probe(path, 0, [probeBytesMin])
    return readiness
  }

  #handleResult(
    path: Path,
    step: Exclude<PathMessage['step'], 'check' | 'try'>,
    message: PathMessage,
  ): void {
    const test = this.#tester.tests.get(path)?.test
    const isCurrent = message.candidate === path.current?.id
    switch (step) {
      case 'works':
        if (path.state !== 'works') return this.#schedule.add(path, 'news')
        if (isCurrent || isEncrypted(path.current)) return
        // Different candidates work only while a slow guard still admits a trial. Both agents check until they agree.
        this.#tester.owed.add(path)
        return this.#tester.limit(path, 'doubted', startMs)
      case 'dropped':
        return isCurrent ? this.#tester.fellSilent(path, step) : undefined
      case 'use': {
        const candidate = path.candidates.find(({ id }) => id === message.candidate)
        return candidate && this.#tester.use(path, candidate)
      }
      case 'discard':
        return test ? undefined : this.#tester.change(path, { trial: undefined })
      default:
        if (test?.id !== message.test) return
        // An older agent does not listen at its trial address during a check.
        test.replied(
          path.sharesGateway && !message.sharesGateway ? 'unable' : step,
          this.#context.now,
        )
    }
  }
}
