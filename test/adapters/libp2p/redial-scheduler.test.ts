import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RedialScheduler, type RedialTask } from '../../../src/adapters/libp2p/redial-scheduler.ts'
import { FakeClock } from './fake-clock.ts'

/** Records when each attempt began. */
class World {
  readonly began: number[] = []
  readonly #clock = new FakeClock()
  readonly redial = new RedialScheduler(this.#clock, () => 1)

  get now(): number {
    return this.#clock.now()
  }

  advance(ms: number): Promise<void> {
    return this.#clock.advance(ms)
  }

  task(
    outcome: () => boolean | Promise<boolean>,
    repeatAfterMs = Number.POSITIVE_INFINITY,
  ): RedialTask {
    return {
      key: 'a',
      repeatAfterMs,
      attempt: async () => {
        this.began.push(this.now)
        return outcome()
      },
    }
  }
}

test('a failed task is tried again, after pauses that double up to 10 s, for ever', async () => {
  const world = new World()
  world.redial.add(world.task(() => false))
  await world.advance(45_000)
  assert.deepEqual(world.began, [0, 250, 750, 1750, 3750, 7750, 15_750, 25_750, 35_750])
})

test('a successful task rests until it is woken', async () => {
  const world = new World()
  world.redial.add(world.task(() => true))
  await world.advance(60_000)
  world.redial.wake('a', { livedMs: 60_000, pauseMs: 0 })
  await world.advance(60_000)
  assert.deepEqual(world.began, [0, 60_250])
})

test('a task with a rest time is tried again afterwards', async () => {
  const world = new World()
  world.redial.add(world.task(() => true, 30_000))
  await world.advance(70_000)
  assert.deepEqual(world.began, [0, 30_000, 60_000])
})

test('a connection that keeps failing at once is dialled less and less often', async () => {
  const world = new World()
  world.redial.add(world.task(() => true))
  const gaps: number[] = []
  for (let loss = 0; loss < 8; loss += 1) {
    await world.advance(10)
    const before = world.began.length
    world.redial.wake('a', { livedMs: 10, pauseMs: 0 })
    const lostAt = world.now
    while (world.began.length <= before) await world.advance(10)
    gaps.push((world.began.at(-1) ?? 0) - lostAt)
  }
  assert.deepEqual(gaps, [250, 500, 1000, 2000, 4000, 8000, 10_000, 10_000])
})

test('a loss during an attempt makes it due again', async () => {
  const world = new World()
  const attempt = Promise.withResolvers<boolean>()
  world.redial.add(world.task(() => (world.began.length === 1 ? attempt.promise : true)))
  await world.advance(100)
  world.redial.wake('a', { livedMs: 100, pauseMs: 0 })
  attempt.resolve(true)
  await world.advance(10_000)
  assert.equal(world.began.length, 2)
})

test('a pause delays the next attempt', async () => {
  const world = new World()
  world.redial.add(world.task(() => true))
  await world.advance(20_000)
  world.redial.wake('a', { livedMs: 20_000, pauseMs: 2_000 })
  await world.advance(10_000)
  assert.deepEqual(world.began, [0, 22_000])
})

test('removed tasks, and all tasks after stop, are not tried again', async () => {
  const world = new World()
  world.redial.add(world.task(() => false))
  await world.advance(100)
  world.redial.remove('a')
  await world.advance(60_000)
  assert.deepEqual(world.began, [0])
  world.redial.add(world.task(() => false))
  await world.advance(0)
  world.redial.stop()
  await world.advance(60_000)
  assert.equal(world.began.length, 2)
})
