/** Boots a Debian system on a test host, with systemd and Debian's Docker package. */

import { cp, mkdir, writeFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { debian13 } from '../../setup/debian-13.ts'
import { runtimesDirectory } from '../../setup/runtimes.ts'
import { copyPrograms } from '../../simulations/chaos/image.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import { type LabProgramResult, run } from '../../simulations/lab/programs.ts'
import { MinimalDebianRootfs } from '../deploy/bare-debian.ts'
import { BootedSystem } from '../deploy/booted.ts'
import { runShellCommand } from '../e2e/lab.ts'
import { addWebServer } from './images.ts'
import { MachineWithShell } from './machine.ts'

const packages = ['systemd', 'docker.io', 'apt', 'nftables', 'iptables', 'iproute2', 'hostname']

/**
 * Builds a root filesystem archive that tests use in place of images from public registries. Containers made from it
 * report their name over HTTP, and can resolve names with both glibc and musl.
 */
export async function saveStubImage(directory: string): Promise<string> {
  const root = join(directory, 'stand-in')
  await copyPrograms(root, ['bash', 'getent', 'nginx', 'dnsmasq', 'busybox'])
  await addWebServer(root)
  const source = join(import.meta.dirname, 'getaddrinfo.c')
  await run(['musl-gcc', '-static', '-o', join(root, 'bin/musl-lookup'), source])
  await run(['mkdir', '-p', ...['etc', 'var/lib/nginx', 'run'].map((each) => join(root, each))])
  for (const file of ['passwd', 'group'])
    await cp(`/usr/share/base-passwd/${file}.master`, join(root, 'etc', file))
  await run(['tar', '--create', '--file', `${root}.tar`, '--directory', root, '.'])
  return `${root}.tar`
}

export class DockerHost extends MachineWithShell {
  readonly #debian: MinimalDebianRootfs
  #booted: BootedSystem | undefined

  private constructor(host: LabHost, debian: MinimalDebianRootfs) {
    super(host)
    this.#debian = debian
  }

  /**
   * Prepares a Debian root file system on `host`, without booting it. `files` are copied to /root, the working
   * directory for commands. `extraPackages` lists extra packages to install.
   */
  static async createOn(
    host: LabHost,
    release: 12 | 13,
    files: readonly string[],
    extraPackages: readonly string[] = [],
  ): Promise<DockerHost> {
    const root = join(host.directory, 'debian')
    const debian =
      release === 12
        ? await MinimalDebianRootfs.make(root, [...packages, ...extraPackages])
        : await MinimalDebianRootfs.unpack(
            root,
            await debian13([...packages, ...extraPackages, 'docker-cli']),
          )
    const machine = new DockerHost(host, debian)
    const at = (path: string) => join(debian.root, path)
    for (const file of files) await cp(file, at(`root/${basename(file)}`))
    const compose = at('usr/local/lib/docker/cli-plugins/docker-compose')
    await cp(join(runtimesDirectory, 'bin/docker-compose'), compose, { dereference: true })
    await machine.write('/etc/hostname', `${host.name}\n`)
    await machine.write('/etc/hosts', `127.0.0.1 localhost ${host.name}\n`)
    // Without a machine id, systemd would treat every boot as the first and enable all services.
    await machine.write('/etc/machine-id', `${crypto.randomUUID().replaceAll('-', '')}\n`)
    // Do the work of the packages' install scripts, which do not run when packages are copied from this machine.
    const configure = `echo docker:x:997: >> /etc/group
      for name in ip{,6}tables{,-save,-restore}; do ln -s xtables-nft-multi /usr/sbin/$name; done`
    const script = `${release === 12 ? configure : ''}
      systemctl enable docker.socket docker containerd
      systemctl add-wants sysinit.target systemd-sysctl.service`
    await run(debian.wrapCommand(['bash', '-ec', script]))
    return machine
  }

  /** Boots or reboots the host. Bridges, firewall rules and routes are cleared first, as after a power cut. */
  async boot(): Promise<void> {
    await this.#booted?.powerOff()
    await runShellCommand(
      this.host,
      `nft flush ruleset; ip route flush proto 83; sysctl -qw net.ipv4.ip_forward=0 net.ipv4.conf.lo.tag=0
      sysctl -qw net.ipv6.conf.all.forwarding=0 net.ipv6.conf.all.accept_ra=1; ip -6 route flush proto 83
      for link in $(ip -brief link show type bridge | cut -d ' ' -f 1); do ip link delete $link; done`,
    )
    this.#booted = await BootedSystem.boot(this.host, this.#debian)
  }

  async tryScript(script: string): Promise<LabProgramResult> {
    if (!this.#booted) throw new Error(`${this.host.name} is off`)
    return this.#booted.run('bash', '-eo', 'pipefail', '-c', `exec < /dev/null; cd\n${script}`)
  }

  /** Converts a path inside the test host's root filesystem to its path on the real machine. */
  outerPathOf(file: string): string {
    return join(this.#debian.root, file)
  }

  async write(file: string, text: string): Promise<void> {
    const path = this.outerPathOf(file)
    await mkdir(dirname(path), { recursive: true })
    await writeFile(path, text)
  }

  async remove(): Promise<void> {
    await this.#booted?.remove()
  }
}
