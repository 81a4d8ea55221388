/** Loads rulesets into this network namespace, with the real ufw, firewalld, nft and iptables of Debian testing. */

import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { debianTesting } from '../../../setup/debian-testing.ts'
import { LineBasedProcess } from '../../../simulations/lab/line-program.ts'
import { environmentForChildPrograms } from '../../../src/adapters/firewall/program.ts'
import { families } from '../../../src/core/kernel/tables/table.ts'
import { addDockerRules, iptablesOf } from './docker-rules.ts'
import {
  formatFirewalld,
  formatIpsets,
  formatIptables,
  formatNftables,
  formatUfwRules,
} from './languages.ts'
import { natTable, sh } from './network.ts'
import type { Ruleset } from './rulesets.ts'

const usualPath = environmentForChildPrograms.PATH

/** Runs Debian testing on a disk of its own, until its input closes. Its daemons end with it. */
const startSystem = `cd "$1"; mkdir disk; mount -t tmpfs disk disk; cd disk; mkdir upper work root
  mount -t overlay -o "lowerdir=$0,upperdir=upper,workdir=work" root root
  mount -t proc proc root/proc; mount --rbind /dev root/dev
  exec chroot root sh -ec 'mkdir -p /run/dbus; dbus-daemon --system; cp -a /etc/ufw /etc/ufw.new; echo ready; exec sh -s'`

export class HostFirewall implements AsyncDisposable {
  readonly #directory = mkdtempSync(join(tmpdir(), 'starling-rulesets-'))
  #system: LineBasedProcess | undefined
  #pid = ''
  /** The kind of firewalld that runs. */
  #firewalld: Ruleset['firewall'] | undefined
  #ufwRules = ''

  async start(): Promise<void> {
    this.#system = await LineBasedProcess.start([
      ...['unshare', '--mount', '--pid', '--kill-child', 'sh', '-ec', startSystem],
      ...[await debianTesting(), this.#directory],
    ])
    const { pid } = this.#system.child
    this.#pid = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim()
    const iptables = ['iptables-nft', 'ip6tables-nft'].flatMap((name) => [
      name,
      `${name}-save`,
      `${name}-restore`,
    ])
    mkdirSync(join(this.#directory, 'bin'))
    for (const name of ['nft', 'ufw', 'firewall-cmd', ...iptables]) {
      const script = `#!/bin/sh\nPATH=/usr/sbin:/usr/bin exec ${this.#enter} ${name} "$@"\n`
      writeFileSync(join(this.#directory, 'bin', name), script, { mode: 0o755 })
    }
    sh('ipset restore', formatIpsets())
  }

  get #enter(): string {
    return `nsenter --target ${this.#pid} --mount --pid --root --wd`
  }

  /** Replaces all rules, as a boot would. */
  load(ruleset: Ruleset): void {
    const { firewall, hasOldPrograms, refusal } = ruleset
    environmentForChildPrograms.PATH = `${join(this.#directory, 'bin')}:${usualPath}`
    if (this.#firewalld && this.#firewalld !== firewall) this.#stopFirewalld()
    this.#flush()
    if (hasOldPrograms && /tables/.test(firewall)) environmentForChildPrograms.PATH = usualPath
    if (firewall === 'ufw') {
      const rules = formatUfwRules(ruleset)
      if (rules !== this.#ufwRules) this.#run(`cp -a /etc/ufw.new/* /etc/ufw\n${rules}`)
      this.#ufwRules = rules
      const policy = refusal === 'none' ? 'ACCEPT' : refusal === 'reject' ? 'REJECT' : 'DROP'
      this.#run(
        `sed -i '/^DEFAULT_FORWARD_POLICY/s/=.*/="${policy}"/' /etc/default/ufw; ufw --force enable`,
      )
    } else if (firewall.endsWith('firewalld')) this.#loadFirewalld(ruleset)
    else this.reload(ruleset)
    addDockerRules(ruleset)
  }

  /** Hides the programs whose names match, until the result is disposed. */
  withoutPrograms(pattern: RegExp): Disposable {
    const { PATH } = environmentForChildPrograms
    const bin = mkdtempSync(join(this.#directory, 'fewer-'))
    for (const name of ['sh', 'conntrack', ...readdirSync(join(this.#directory, 'bin'))])
      if (!pattern.test(name)) sh(`ln -s "$(command -v ${name})" ${bin}`)
    environmentForChildPrograms.PATH = bin
    return { [Symbol.dispose]: () => void Object.assign(environmentForChildPrograms, { PATH }) }
  }

  /** Reloads the firewall in its usual way, which may delete the rules of Docker and starling. */
  reload(ruleset: Ruleset): void {
    const { firewall } = ruleset
    if (firewall === 'ufw') sh('ufw reload')
    if (firewall === 'nftables')
      sh('nft -f -', `flush ruleset\n${natTable}${formatNftables(ruleset)}`)
    if (firewall.startsWith('iptables'))
      for (const v of families) sh(`${iptablesOf(ruleset, v)}-restore`, formatIptables(ruleset, v))
    if (!firewall.endsWith('firewalld')) return
    // firewalld 1.3 also empties the tables of iptables, and Docker then writes its rules again.
    sh('firewall-cmd --reload')
    for (const v of families) sh(`${iptablesOf(ruleset, v)}-restore`, emptyTables)
    if (ruleset.docker !== 'nftables') addDockerRules(ruleset)
  }

  #flush(): void {
    sh('nft -f -', `flush ruleset\n${natTable}`)
    if (readFileSync('/proc/net/ip_tables_names', 'utf8') === '') return
    for (const name of ['iptables', 'ip6tables']) sh(`${name}-legacy-restore`, emptyTables)
  }

  #loadFirewalld(ruleset: Ruleset): void {
    const files = [...formatFirewalld(ruleset)].map(([path, text]) => `echo '${text}' > ${path}`)
    this.#run(
      `cd /etc/firewalld; rm -rf zones policies; mkdir -p zones policies ipsets\n${files.join('\n')}`,
    )
    const locks = ruleset.firewall === 'firewalld' ? 'yes' : 'no'
    if (this.#firewalld) sh('firewall-cmd --reload')
    else
      this.#run(`sed -i '/^NftablesTableOwner/s/=.*/=${locks}/' /etc/firewalld/firewalld.conf
        firewalld; timeout 60 sh -c 'until firewall-cmd --state; do :; done'`)
    this.#firewalld = ruleset.firewall
  }

  #stopFirewalld(): void {
    this.#run(
      'kill $(cat /run/firewalld.pid); while pgrep --runstates R,S,D -x firewalld; do sleep .05; done',
    )
    this.#firewalld = undefined
  }

  #run(script: string): void {
    sh(`${this.#enter} sh -es`, script)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#system?.stop()
    rmSync(this.#directory, { recursive: true })
  }
}

const emptyTables = '*filter\n:FORWARD ACCEPT\nCOMMIT\n*raw\nCOMMIT\n'
