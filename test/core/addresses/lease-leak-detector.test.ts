/** Tests which containers are found to be gone, and above all which are not. */

import assert from 'node:assert/strict'
import { beforeEach, describe, it } from 'node:test'
import type { ContainerLivenessResult } from '../../../src/core/addresses/lease.ts'
import { LeaseLeakDetector } from '../../../src/core/addresses/lease-leak-detector.ts'
import type { Address } from '../../../src/core/ip/address.ts'
import type { Effect } from '../../../src/core/vocabulary/effect.ts'
import { parseAddressOrThrow } from '../fixtures.ts'
import { AllocatorFixture } from './allocator-fixture.ts'

const leakMs = 60_000
const codes: readonly string[] = ['lease-leaked', 'leaks-held-back']

/** Simulates a host on which containers start, end, and are sometimes hidden. */
class Scene {
  readonly desk = new AllocatorFixture(['172.16.8.0/24'], { witnessed: true })
  leaks = new LeaseLeakDetector(this.desk.context, this.desk.ipam)
  /** What the host shows of each container. A container that is not listed is gone. */
  readonly seen = new Map<string, ContainerLivenessResult['life']>()
  view = '/run/netns 26:1'
  /** These addresses answer on the wire. */
  readonly answering = new Set<string>()
  probes = 0
  /** If true, the wire does not answer before `answer` is called. */
  isWireSlow = false
  #asked: readonly Address[] = []
  readonly notes: string[] = []

  /** Starts a container and returns its address. */
  start(id: string, life: ContainerLivenessResult['life'] = 'alive', inode?: string): string {
    const address = this.desk.allocate(id, inode === undefined ? {} : { inode })
    this.seen.set(address, life)
    this.run()
    return address
  }

  pass(ms: number): void {
    const until = this.desk.now + ms
    for (;;) {
      const next = this.desk.context.nextDeadline().at
      if (next > until) break
      this.desk.now = Math.max(this.desk.now, next)
      this.desk.context.runDueTimers()
      this.run()
    }
    this.desk.now = until
  }

  run(): void {
    for (let effects = this.#flush(); effects.length > 0; effects = this.#flush()) {
      for (const effect of effects) this.#perform(effect)
    }
    this.desk.completeAllWrites()
  }

  /** Restarts the agent with what is stored. */
  restart(): void {
    this.desk.restart()
    this.leaks = new LeaseLeakDetector(this.desk.context, this.desk.ipam)
    this.run()
  }

  answer(): void {
    this.leaks.handleProbeResult(this.#asked.filter(({ text }) => !this.answering.has(text)))
  }

  get held(): string[] {
    return this.desk.ipam
      .view()
      .leases()
      .map(({ address }) => address.text)
  }

  #flush(): Effect[] {
    this.leaks.flush()
    this.desk.processEffects()
    return this.desk.otherEffects.splice(0)
  }

  #perform(effect: Effect): void {
    if (effect.type === 'inspect-containers') {
      const answers = effect.questions.map(
        ({ address }): ContainerLivenessResult => ({
          address,
          life: this.seen.get(address.text) ?? 'gone',
          by: this.view,
        }),
      )
      return this.leaks.handleInspectionResults(answers)
    }
    if (effect.type === 'note' && codes.includes(effect.note.code)) {
      this.notes.push(effect.note.code)
    }
    if (effect.type !== 'probe-addresses') return
    this.probes += 1
    this.#asked = effect.questions.map(({ address }) => address)
    if (!this.isWireSlow) this.answer()
  }
}

describe('leaks', () => {
  let scene: Scene
  let a = ''
  beforeEach(() => {
    scene = new Scene()
    a = scene.start('a')
  })

  it('frees a lease whose container is missed twice, a minute apart', () => {
    scene.seen.delete(a)
    scene.pass(leakMs)
    assert.deepEqual(scene.held, [a], 'once is not enough')
    scene.pass(leakMs)
    assert.deepEqual(scene.held, [])
    assert.deepEqual(scene.notes, ['lease-leaked'])
    assert.equal(scene.desk.leaseTable.snapshot().leases.length, 0)
  })

  it('keeps the lease of a running container', () => {
    scene.pass(100 * leakMs)
    assert.deepEqual(scene.held, [a])
    assert.equal(scene.probes, 0)
  })

  it('keeps leases about whose containers nothing is known', () => {
    scene.seen.set(a, 'unknown')
    scene.pass(100 * leakMs)
    assert.deepEqual(scene.held, [a])
  })

  it('keeps leases if the view never showed the container alive', () => {
    scene.seen.delete(a)
    scene.view = '/run/netns 99:2'
    scene.pass(100 * leakMs)
    assert.deepEqual(scene.held, [a])
  })

  it('keeps the lease of a container that answers on the wire', () => {
    scene.seen.delete(a)
    scene.answering.add(a)
    scene.pass(10 * leakMs)
    assert.deepEqual(scene.held, [a])
    assert.ok(scene.probes > 0)
    scene.answering.delete(a)
    scene.pass(3 * leakMs)
    assert.deepEqual(scene.held, [])
  })

  it('keeps the lease of a container that runs elsewhere than at its path', () => {
    scene.seen.set(a, 'elsewhere')
    scene.pass(100 * leakMs)
    assert.deepEqual(scene.held, [a])
    scene.seen.delete(a)
    scene.pass(3 * leakMs)
    assert.deepEqual(scene.held, [], 'where it was seen at first, it can be missed')
  })

  it('keeps the lease of a container that was seen only elsewhere', () => {
    const hidden = scene.start('hidden', 'elsewhere')
    scene.pass(leakMs)
    scene.seen.delete(hidden)
    scene.pass(100 * leakMs)
    assert.ok(scene.held.includes(hidden))
  })

  it("frees the lease of a container whose namespace's inode belongs to another container", () => {
    scene.seen.set(a, 'elsewhere')
    const later = scene.start('later', 'alive', inodeOf(scene, a))
    scene.pass(2 * leakMs + 1)
    assert.deepEqual(scene.held, [later])
  })

  it('keeps leases of containers that run elsewhere with the same inode', () => {
    const later = scene.start('later', 'alive', inodeOf(scene, a))
    for (const address of [a, later]) scene.seen.set(address, 'elsewhere')
    scene.pass(100 * leakMs)
    assert.deepEqual(scene.held.sort(), [a, later].sort())
  })

  it('frees the lease of a container that ended right after its grant', () => {
    const short = scene.start('short')
    scene.seen.delete(short)
    scene.pass(3 * leakMs)
    assert.deepEqual(scene.held, [a])
  })

  it('also looks for containers that get an address while others are probed', () => {
    scene.seen.delete(a)
    scene.isWireSlow = true
    scene.pass(2 * leakMs)
    assert.equal(scene.probes, 1)
    const short = scene.start('short')
    scene.seen.delete(short)
    scene.answer()
    scene.run()
    assert.deepEqual(scene.held, [short])
    scene.isWireSlow = false
    scene.pass(3 * leakMs)
    assert.deepEqual(scene.held, [])
  })

  it('starts again with a container that was seen again', () => {
    scene.seen.delete(a)
    scene.pass(leakMs)
    scene.seen.set(a, 'alive')
    scene.pass(leakMs)
    scene.seen.delete(a)
    scene.pass(leakMs)
    assert.deepEqual(scene.held, [a])
  })

  it('misses a container after a restart of the agent, but not in its first minute', () => {
    scene.seen.delete(a)
    scene.restart()
    scene.pass(leakMs - 1)
    assert.deepEqual(scene.held, [a])
    scene.pass(leakMs + 2)
    assert.deepEqual(scene.held, [])
  })

  it('never frees a lease that was granted to somebody else meanwhile', () => {
    scene.seen.delete(a)
    scene.pass(leakMs)
    scene.desk.release('a')
    assert.equal(scene.desk.allocate('b', { addresses: [a] }), a)
    scene.seen.set(a, 'alive')
    scene.pass(10 * leakMs)
    assert.deepEqual(scene.held, [a])
  })

  it('frees nothing if many are missed at once, and says so until they are seen again', () => {
    const all = [a]
    for (let index = 0; index < 20; index += 1) all.push(scene.start(`c${index}`))
    for (const address of all) scene.seen.delete(address)
    scene.pass(10 * leakMs)
    assert.equal(scene.held.length, 21)
    assert.deepEqual(scene.leaks.problems(), [{ code: 'leaks-held-back', leases: 21 }])
    scene.start('new')
    assert.deepEqual(scene.leaks.problems(), [{ code: 'leaks-held-back', leases: 21 }])
    scene.pass(2 * leakMs)
    assert.deepEqual(scene.notes, ['leaks-held-back'])
    for (const address of all) scene.seen.set(address, 'alive')
    scene.pass(leakMs)
    assert.deepEqual(scene.leaks.problems(), [])
    // This is less than a quarter, and few in number.
    for (const address of all.slice(0, 8)) scene.seen.delete(address)
    scene.pass(3 * leakMs)
    assert.equal(scene.held.length, 14)
  })

  it('stops holding back once a person has released them all', () => {
    const all = Array.from({ length: 9 }, (_, index) => scene.start(`c${index}`))
    for (const address of all) scene.seen.delete(address)
    scene.pass(3 * leakMs)
    assert.deepEqual(scene.leaks.problems(), [{ code: 'leaks-held-back', leases: 9 }])
    for (let index = 0; index < 9; index += 1) scene.desk.release(`c${index}`)
    assert.deepEqual(scene.leaks.problems(), [])
  })

  it('keeps leases that a person created', () => {
    grant(scene, 'manual', '172.16.8.200')
    scene.pass(100 * leakMs)
    assert.deepEqual(scene.held, [a, '172.16.8.200'])
  })

  it("frees Docker's leases if nobody answers for them twice", () => {
    const lives = '172.16.8.201'
    const gone = '172.16.8.202'
    for (const address of [lives, gone]) grant(scene, 'docker', address)
    scene.answering.add(lives)
    scene.pass(2 * leakMs)
    assert.deepEqual(scene.held, [a, lives, gone], 'once is not enough')
    scene.pass(10 * leakMs)
    assert.deepEqual(scene.held, [a, lives])
    assert.deepEqual(scene.notes, ['lease-leaked'])
    scene.answering.delete(lives)
    scene.pass(10 * leakMs)
    scene.answering.add(lives)
    scene.pass(10 * leakMs)
    scene.answering.delete(lives)
    scene.pass(10 * leakMs)
    assert.deepEqual(scene.held, [a, lives], 'it was heard in between')
  })

  it("checks Docker's leases even if there are no others", () => {
    scene.desk.release('a')
    grant(scene, 'docker', '172.16.8.201')
    scene.pass(12 * leakMs)
    assert.deepEqual(scene.held, [])
  })

  it('ends leases from before a boot, and remembers their names', () => {
    const web = scene.desk.allocate('w', { name: 'default/web' })
    scene.desk.requestAdopt([{ id: 'adopted', address: parseAddressOrThrow('172.16.8.200') }])
    scene.run()
    assert.ok(scene.held.includes('172.16.8.200'))
    scene.desk.bootId = 'next'
    scene.restart()
    assert.deepEqual(scene.held, [])
    assert.equal(scene.desk.allocate('v', { name: 'default/web' }), web)
  })
})

function grant(scene: Scene, grantor: 'docker' | 'manual', text: string): void {
  const mac = grantor === 'docker' ? `02:42:${text}` : ''
  const request = {
    attachment: { door: grantor, network: '', id: text, ifname: '' },
    name: '',
    addresses: [parseAddressOrThrow(text)],
    families: [],
    witness: { bootId: '', path: '', inode: '' },
    mac,
  }
  const { desk } = scene
  desk.ipam.allocate(1_000 + Number(text.split('.').at(-1)), request)
  scene.run()
}

const inodeOf = ({ desk }: Scene, address: string): string =>
  desk.ipam.leaseAt(parseAddressOrThrow(address))?.witness.inode ?? ''
