/** Plays the operator of one host, with the package or the image, and knows which settings the host should have. */

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import type { Random } from '../../../simulations/sim/random.ts'
import type { DockerHost } from '../docker-host.ts'
import { down, starling, up } from '../image-host.ts'
import { eventually } from '../machine.ts'
import { drawCut, editByHand, runIntoFault, undoEditByHand } from './faults.ts'
import { differencesBetween, listOpenPorts, takeInventory } from './inventory.ts'
import { assertLookAlikesSurvive, plantCopies, plantNamesakes } from './look-alikes.ts'

export const pools = ['10.48.0.0/12', 'fd00:10::/48'] as const

/** The operator has opened this port before, and one of the drawn settings needs it too. */
export const operatorsPort = '4792/udp'

/** The first value of each setting is the one that the host begins with. */
const choices = {
  port: ['7871', '7881'],
  tunnelPort: ['4790', '4791', '4792'],
  encrypt: ['off', 'on'],
  dns: ['true', 'false'],
  allowFrom: ['none', '10.9.0.0/16', '10.9.1.0/24'],
  pool: [pools[0], pools.join()],
} as const

type Key = keyof typeof choices

export interface Installation {
  readonly kind: 'package' | 'image'
  /** The flags with which the host joins its cluster. */
  readonly joinFlags: string
  readonly random: Random
  readonly log: string[]
}

export class Operator {
  /** True while the host has the previous release, whose commands are neither judged nor interrupted. */
  hasOldVersion = false
  readonly #host: DockerHost
  readonly #installation: Installation
  readonly #settings = new Map<Key, string>()
  #hasSettings = false

  constructor(host: DockerHost, installation: Installation) {
    this.#host = host
    this.#installation = installation
  }

  get #isImage(): boolean {
    return this.#installation.kind === 'image'
  }

  get upLine(): string {
    const first = this.#hasSettings
      ? ''
      : ` ${this.#installation.joinFlags} --pool ${pools[0]} --allow-from none`
    return this.#isImage ? `${up}${first}` : `starling up --open-firewall${first}`
  }

  get downLine(): string {
    return this.#isImage ? down : 'starling down'
  }

  /** Returns the line, and assumes that it will run. */
  async drawSetLine(): Promise<string> {
    const { random } = this.#installation
    const keys = random.sample(Object.keys(choices) as Key[], random.pick([1, 1, 2]))
    for (const key of keys)
      this.#settings.set(
        key,
        random.pick(choices[key].filter((each) => each !== this.#valueOf(key))),
      )
    // Docker cannot change the subnets of a network.
    if (keys.includes('pool')) await this.run('docker network rm --force starling')
    return this.#setLine(keys.map((key) => `${key}=${this.#valueOf(key)}`).join(' '))
  }

  /** The agent cannot start with these settings, so the port that they need must be closed again. */
  async setInVain(): Promise<void> {
    const line = this.#setLine(`tunnelPort=4799 metricsListen=127.0.0.1:${this.#valueOf('port')}`)
    await assert.rejects(this.run(line), /was restored, and the agent runs again/)
    await this.#judgePorts()
  }

  /** Runs `up` or `set`, sometimes after a dry run, and checks the result. */
  async change(line: string): Promise<void> {
    const { random } = this.#installation
    const planned = !this.hasOldVersion && random.chance(1 / 2) && (await this.#dryRun(line))
    const plugins = await this.#host.sh('docker plugin ls -q')
    const printed = await this.run(line)
    this.#hasSettings = true
    if (!this.hasOldVersion) await plantCopies(this.#host)
    if (!this.hasOldVersion && plugins !== (await this.#host.sh('docker plugin ls -q')))
      assert.match(printed, /^Docker +\w+ plugin/m)
    // Closing a wide rule can reveal the need for a narrower one.
    if (planned && !/allowFrom=10\.9\.1/.test(line))
      assert.deepEqual(changesIn(printed), changesIn(planned), `${planned}\n\n${printed}`)
    await this.#judgePorts()
  }

  /** Runs the command into a kill, a power cut, a full disk or a journal that was edited by hand. */
  async interrupt(line: string): Promise<void> {
    const { random, log } = this.#installation
    if (random.chance(1 / 5)) {
      await this.#host.sh(editByHand(this.#journalPath))
      await this.run(`${line} 2>&1 || true  # with an edited journal`)
      await this.#host.sh(undoEditByHand(this.#journalPath))
    } else {
      log.push(line)
      log.push((await runIntoFault(this.#host, line, random)).replace(/^/gm, '    '))
    }
    await assertLookAlikesSurvive(this.#host)
  }

  /** Runs a removal with a journal that is cut short. The operator then gets the whole one back. */
  async runWithCutJournal(line: string, suffix = ''): Promise<void> {
    const path = this.#journalPath + suffix
    if (!existsSync(this.#host.outerPathOf(path))) return
    const whole = await readFile(this.#host.outerPathOf(path), 'utf8')
    const cut = drawCut(whole, this.#installation.random)
    await this.#host.write(path, cut)
    await this.run(`${line} 2>&1 || true  # ${path} is cut after byte ${cut.length}`)
    await this.#host.write(path, whole)
  }

  get #journalPath(): string {
    return `${this.#isImage ? '/var/lib/docker/volumes/starling-settings/_data' : '/etc/starling'}/journal`
  }

  async upgrade(): Promise<void> {
    await this.run(this.#isImage ? 'docker tag starling:new starling' : 'apt install -y ./new.deb')
    // The previous release deletes some of them.
    await plantNamesakes(this.#host)
    this.hasOldVersion = false
    if (this.#isImage) await this.change(this.upLine)
    else await this.waitForAgent()
  }

  async reboot(): Promise<void> {
    this.#installation.log.push('reboot')
    await this.#host.boot()
  }

  async waitForAgent(): Promise<void> {
    await eventually(this.#host, `${this.#isImage ? starling : 'starling'} status --wait`)
  }

  async run(line: string): Promise<string> {
    this.#installation.log.push(line)
    const printed = await this.#host.sh(line)
    this.#installation.log.push(printed.replace(/^/gm, '    '))
    if (!this.hasOldVersion) await assertLookAlikesSurvive(this.#host)
    return printed
  }

  async #dryRun(line: string): Promise<string> {
    const changesOf = async () =>
      (await takeInventory(this.#host)).filter((each) => /^(contents|unit|Docker) /.test(each))
    const before = await changesOf()
    const printed = await this.run(`${line} --dry-run`)
    assert.deepEqual(differencesBetween(before, await changesOf()), [])
    return printed
  }

  /** The image opens no ports. */
  async #judgePorts(): Promise<void> {
    if (this.#isImage || this.hasOldVersion) return
    const needed = new Set([
      operatorsPort,
      `${this.#valueOf('port')}/tcp`,
      `${this.#valueOf('tunnelPort')}/udp`,
      ...(this.#valueOf('encrypt') === 'on' ? ['7873/udp'] : []),
    ])
    for (const open of await listOpenPorts(this.#host)) assert.deepEqual(open, [...needed].sort())
    const rules = await this.#host.sh('nft list ruleset | grep -v "@" || true')
    for (const former of choices.allowFrom.filter((each) => each !== this.#valueOf('allowFrom')))
      assert.ok(former === 'none' || !rules.includes(former), `a rule still names ${former}`)
  }

  #setLine(assignments: string): string {
    return this.#isImage
      ? `${starling} set ${assignments}`
      : `starling set ${assignments} --open-firewall`
  }

  #valueOf(key: Key): string {
    return this.#settings.get(key) ?? choices[key][0]
  }
}

/** Returns what a command has done, or would do, to the firewall and to Docker's plugin. */
const changesIn = (printed: string): string[] =>
  printed
    .replace(/\n {5,}/g, ' ')
    .split('\n')
    .flatMap(
      (line) =>
        /^\w+ +(?:would \w+|ran|\w+ed) ((?:ufw|firewall-cmd|plugin) .*)/.exec(line)?.[1] ?? [],
    )
