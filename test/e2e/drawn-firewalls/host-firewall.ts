/** Loads rulesets into this network namespace, with the real ufw, firewalld, nft and iptables of Debian testing. */

import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { debianTesting } from '../../../setup/debian-testing.ts'
import { LineBasedProcess } from '../../../simulations/lab/line-program.ts'
import { environmentForChildPrograms } from '../../../src/adapters/firewall/program.ts'
import { families } from '../../../src/core/kernel/tables/table.ts'
import { rerunInNamespace } from '../../adapters/netlink/in-namespace.ts'
import { projectRoot } from '../../project-root.ts'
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

/** Runs a program of the agent with only the capabilities that its systemd unit has. */
function commandToRunAsUnit(): string {
  const unit = readFileSync(join(projectRoot, 'deploy/systemd/starling.service'), 'utf8')
  const [line = ''] = /^CapabilityBoundingSet=.*/m.exec(unit) ?? []
  const kept = line.match(/(?<=CAP_)\w+/g)?.map((name) => `+${name.toLowerCase()}`)
  return `/usr/bin/setpriv --bounding-set=-all,${kept}`
}

/** Runs Debian testing on a disk of its own, until its input closes. Its daemons end with it. */
const startSystem = `cd "$1"; mkdir disk; mount -t tmpfs disk disk; cd disk; mkdir upper work root
  mount -t overlay -o "lowerdir=$0,upperdir=upper,workdir=work" root root
  mount -t proc proc root/proc; mount --rbind /dev root/dev
  exec chroot root sh -ec 'mkdir -p /run/dbus; dbus-daemon --system; cp -a /etc/ufw /etc/ufw.new; echo ready; exec sh -s'`

/** Like `rerunInNamespace`, but downloads Debian testing first, because the namespace has no way out. */
export async function rerunOffline(url: string): Promise<boolean> {
  await debianTesting()
  return rerunInNamespace(url)
}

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
    const programsOf = (variant: string) =>
      ['iptables', 'ip6tables'].flatMap((name) =>
        ['', '-save', '-restore'].map((suffix) => `${name}-${variant}${suffix}`),
      )
    const wrap = (folder: string, enter: string, names: readonly string[]) => {
      mkdirSync(join(this.#directory, folder))
      for (const name of names) {
        const script = `#!/bin/sh\nPATH=/usr/sbin:/usr/bin exec ${enter} $AS_UNIT ${name} "$@"\n`
        writeFileSync(join(this.#directory, folder, name), script, { mode: 0o755 })
      }
    }
    wrap('bin', this.#enter, ['nft', 'ufw', 'firewall-cmd', ...programsOf('nft')])
    wrap('old', '', ['nft', ...programsOf('nft'), ...programsOf('legacy')])
    mkdirSync(join(this.#directory, 'legacy'))
    symlinkSync('/usr/sbin/xtables-legacy-multi', join(this.#directory, 'legacy/iptables'))
    environmentForChildPrograms.AS_UNIT = commandToRunAsUnit()
    sh('ipset restore', formatIpsets())
  }

  get #enter(): string {
    return `nsenter --target ${this.#pid} --mount --pid --root --wd`
  }

  /** Replaces all rules, as a boot would. */
  load(ruleset: Ruleset): void {
    this.loadWithoutDocker(ruleset)
    addDockerRules(ruleset)
  }

  loadWithoutDocker(ruleset: Ruleset): void {
    const { firewall, hasOldPrograms, refusal, output } = ruleset
    const oldPath = `${join(this.#directory, 'old')}:${usualPath}`
    environmentForChildPrograms.PATH = `${join(this.#directory, 'bin')}:${oldPath}`
    if (this.#firewalld && this.#firewalld !== firewall) this.#stopFirewalld()
    this.flush()
    if (hasOldPrograms && /tables/.test(firewall)) environmentForChildPrograms.PATH = oldPath
    if (firewall === 'iptables-legacy')
      environmentForChildPrograms.PATH = `${join(this.#directory, 'legacy')}:${environmentForChildPrograms.PATH}`
    if (firewall === 'ufw') {
      const rules = formatUfwRules(ruleset)
      if (rules !== this.#ufwRules) this.#run(`cp -a /etc/ufw.new/* /etc/ufw\n${rules}`)
      this.#ufwRules = rules
      const policy = refusal === 'none' ? 'ACCEPT' : refusal === 'reject' ? 'REJECT' : 'DROP'
      this.#run(
        `sed -i '/^DEFAULT_FORWARD_POLICY/s/=.*/="${policy}"/' /etc/default/ufw
        sed -i '/^DEFAULT_OUTPUT_POLICY/s/=.*/="${output?.refuses ? 'DROP' : 'ACCEPT'}"/' /etc/default/ufw
        ufw --force enable`,
      )
    } else if (firewall.endsWith('firewalld')) this.#loadFirewalld(ruleset)
    else this.reload(ruleset)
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

  /** Takes a capability from the agent's programs, until the result is disposed. */
  withoutCapability(name: string): Disposable {
    const { AS_UNIT } = environmentForChildPrograms
    environmentForChildPrograms.AS_UNIT = `${AS_UNIT},-${name}`
    return { [Symbol.dispose]: () => void Object.assign(environmentForChildPrograms, { AS_UNIT }) }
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
    this.flushIptables(ruleset)
    if (ruleset.docker !== 'nftables') addDockerRules(ruleset)
  }

  /** Empties the tables of iptables, and sets their policies to ACCEPT. */
  flushIptables(ruleset: Ruleset): void {
    for (const v of families) sh(`${iptablesOf(ruleset, v)}-restore`, emptyTables)
  }

  flush(): void {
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

const emptyTables =
  '*filter\n:INPUT ACCEPT\n:FORWARD ACCEPT\n:OUTPUT ACCEPT\nCOMMIT\n*raw\nCOMMIT\n'
