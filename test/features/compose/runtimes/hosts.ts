/** Boots hosts with Docker and Compose, on a LAN that has two resolvers and a way to the outside. */

import { join } from 'node:path'
import { compose2Directory } from '../../../../setup/runtimes.ts'
import { startDnsmasq } from '../../../../simulations/lab/dns.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import type { Lab } from '../../../../simulations/lab/lab.ts'
import {
  DockerHost,
  type DockerHostKind,
  makePackageAndImage,
} from '../../../runtimes/docker-host.ts'

/** A machine beyond the router. It is also the second resolver, so it accepts TCP on port 53. */
export const outsideAddress = '192.0.2.80'
export const lanNamesake = '192.0.2.50'

export class ComposeLab implements AsyncDisposable {
  readonly router: LabHost
  readonly #lab: Lab
  readonly #files: readonly string[]
  readonly #cleanup = new AsyncDisposableStack()

  private constructor(lab: Lab, router: LabHost, files: readonly string[]) {
    this.#lab = lab
    this.router = router
    this.#files = files
  }

  /** `lanNames` are machines that the hosts find through their search domain. */
  static async create(lab: Lab, lanNames: readonly string[] = ['nas']): Promise<ComposeLab> {
    const router = await lab.addHost()
    const site = new ComposeLab(lab, router, await makePackageAndImage(lab))
    await router.ip(`address add ${outsideAddress}/32 dev lo`)
    const records = {
      [router.address]: [
        `example.test,${outsideAddress}`,
        'printer.office,192.0.2.9',
        'tasks.web,192.0.2.10',
        ...lanNames.map((name) => `${name}.lan,${lanNamesake}`),
      ],
      [outsideAddress]: [
        'example.test,192.0.2.81',
        'private.test,192.0.2.82',
        'tasks.web,192.0.2.10',
      ],
    }
    for (const [address, all] of Object.entries(records))
      site.#cleanup.use(
        await startDnsmasq(router, address, [
          '--local=/#/',
          '--bind-interfaces',
          `--listen-address=${address}`,
          ...all.map((each) => `--host-record=${each}`),
        ]),
      )
    return site
  }

  /** The image `stand-in` serves its host name on port 80. The package is in /root, but is not installed. */
  async boot(
    kind: DockerHostKind,
    compose: 2 | 5,
    files: readonly string[] = [],
  ): Promise<DockerHost> {
    const program = compose === 2 ? [join(compose2Directory, 'bin/docker-compose')] : []
    const host = await DockerHost.createOn(
      await this.#lab.addHost(),
      [...this.#files, ...program, ...files],
      kind,
    )
    this.#cleanup.defer(() => host.remove())
    await host.host.ip(`route add default via ${this.router.address}`)
    await host.write('/etc/resolv.conf', `search lan\nnameserver ${this.router.address}\n`)
    await host.boot()
    await host.sh(`[ ! -e docker-compose ] || mv docker-compose /usr/local/lib/docker/cli-plugins/
      docker import -c 'CMD trap exit TERM; httpd -f -p 80 -h /www & wait' stand-in.tar stand-in`)
    return host
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#cleanup.disposeAsync()
  }
}

export async function formCluster(
  [first, ...others]: readonly [DockerHost, ...DockerHost[]],
  flags = '',
): Promise<void> {
  await Promise.all([first, ...others].map((each) => each.sh('apt install ./starling_*.deb')))
  const founded = await first.sh(`starling up --open-firewall ${flags}`)
  const invitation = /starling-invitation:\S+/.exec(founded)?.[0]
  for (const each of others) await each.sh(`starling up --open-firewall --join ${invitation}`)
}
