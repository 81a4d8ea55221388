/**
 * A link editor for dry runs. It records changes as iproute2 commands, and includes them in later reads as if they had
 * been made.
 */

import { sysctlName } from '../../core/text/sysctl.ts'
import { ignoreMissingFile } from '../../ports/errors.ts'
import type { LinkDetails } from '../../ports/links.ts'
import { isSameAddressAndPrefixLength } from './bridge-configurator.ts'
import { ensureSysctl, kernelSysctls, type SysctlAccess } from './forwarding.ts'
import type { KernelAddress, KernelReader } from './kernel-reader.ts'
import type { LinkEdit, LinkEditor } from './link-editor.ts'

/**
 * The ifindex of the first link that a dry run pretends to create. Further links count down from here, far above any
 * real ifindex.
 */
const firstSimulatedIfindex = 0x7fff_ffff

export class DryRunLinkEditor implements LinkEditor {
  readonly protocol: number
  readonly sysctls: SysctlAccess
  readonly #reader: KernelReader
  readonly #record: (command: string) => void
  /** The links that this dry run has pretended to add, change or remove, by interface index. */
  readonly #simulatedLinks = new Map<number, LinkDetails>()
  #addedAddresses: KernelAddress[] = []
  readonly #removedAddresses: AddressOnLink[] = []

  constructor(reader: KernelReader, protocol: number, record: (command: string) => void) {
    this.protocol = protocol
    this.sysctls = new DryRunSysctls(record)
    this.#reader = reader
    this.#record = record
  }

  async links(): Promise<LinkDetails[]> {
    const real = (await this.#reader.links()).filter(
      ({ ifindex }) => !this.#simulatedLinks.has(ifindex),
    )
    return [...real, ...this.#simulatedLinks.values()].filter(({ removed }) => !removed)
  }

  async addresses(): Promise<KernelAddress[]> {
    const stays = (one: KernelAddress) =>
      !this.#simulatedLinks.get(one.ifindex)?.removed &&
      !this.#removedAddresses.some((gone) => isSameAddressOnLink(gone, one))
    return [...(await this.#reader.addresses()).filter(stays), ...this.#addedAddresses]
  }

  proxyNdpEntries: KernelReader['proxyNdpEntries'] = () => this.#reader.proxyNdpEntries()

  routerAdvertisedRoutes: KernelReader['routerAdvertisedRoutes'] = () =>
    this.#reader.routerAdvertisedRoutes()

  async write(_failure: string, edit: LinkEdit): Promise<void> {
    if ('name' in edit) return this.#recordNewLink(edit)
    const link = (await this.links()).find(
      ({ ifindex }) => 'ifindex' in edit && ifindex === edit.ifindex,
    )
    if (!link) return
    const { name, ifindex } = link
    switch (edit.type) {
      case 'remove':
        this.#simulatedLinks.set(ifindex, { ...link, removed: true })
        return this.#record(`ip link del ${name}`)
      case 'change': {
        const { mtu = link.mtu, up = link.up, isFiltered } = edit.change
        const flag = Number(isFiltered)
        if (isFiltered !== undefined)
          this.#record(
            `ip link set ${name} type bridge nf_call_iptables ${flag} nf_call_ip6tables ${flag}`,
          )
        if (mtu !== link.mtu) this.#record(`ip link set ${name} mtu ${mtu}`)
        if (up !== link.up) this.#record(`ip link set ${name} up`)
        return void this.#simulatedLinks.set(ifindex, { ...link, ...edit.change })
      }
      case 'address':
        return this.#recordAddressChange(edit, name)
      case 'proxy':
        return this.#record(`ip neigh ${verbs[edit.action]} proxy ${edit.address.text} dev ${name}`)
      case 'proxy-arp':
        return void (await ensureSysctl(
          this.sysctls,
          `net/ipv4/conf/${name}/proxy_arp`,
          edit.on ? '1' : '0',
        ))
    }
  }

  #recordNewLink(edit: Extract<LinkEdit, { name: string }>): void {
    const { name, type: kind } = edit
    const udpPort = kind === 'vxlan' ? edit.port : 0
    const ifindex = firstSimulatedIfindex - this.#simulatedLinks.size
    const isBridge = kind === 'bridge'
    this.#simulatedLinks.set(ifindex, {
      ifindex,
      name,
      kind,
      udpPort,
      up: false,
      carrier: !isBridge,
      mtu: isBridge ? 1_500 : 0,
      removed: false,
      master: 0,
      mac: new Uint8Array(),
      alternativeNames: [],
    })
    this.#record(
      `ip link add ${name} type ${kind}${udpPort ? ` dstport ${udpPort} external gpe` : ''}`,
    )
  }

  /**
   * Records an address change. The command omits the protocol number that the agent would set, because iproute2 before
   * 6.3 does not support it.
   */
  #recordAddressChange(edit: Extract<LinkEdit, { type: 'address' }>, link: string): void {
    const { action, ifindex, address, length, role } = edit
    const [always, hidden] =
      address.family === 4 ? ['', ' scope link'] : [' nodad noprefixroute', ' preferred_lft 0']
    const flags = role && action === 'add' ? `${always}${role === 'hidden' ? hidden : ''}` : ''
    this.#record(
      `ip addr ${verbs[action]} ${address.text}${role ? '' : `/${length}`} dev ${link}${flags}`,
    )
    this.#addedAddresses = this.#addedAddresses.filter((one) => !isSameAddressOnLink(one, edit))
    if (action === 'remove') return void this.#removedAddresses.push(edit)
    const facts = {
      owned: true,
      scope: 'global',
      isStable: true,
      isFromRouterAdvertisement: false,
    } as const
    this.#addedAddresses.push({ ...facts, ifindex, address, length, protocol: this.protocol })
  }
}

const verbs = { add: 'add', remove: 'del' } as const

type AddressOnLink = Pick<KernelAddress, 'ifindex' | 'address' | 'length'>

const isSameAddressOnLink = (a: AddressOnLink, b: AddressOnLink): boolean =>
  a.ifindex === b.ifindex && isSameAddressAndPrefixLength(a, b)

class DryRunSysctls implements SysctlAccess {
  readonly #record: (command: string) => void
  readonly #written = new Map<string, string>()

  constructor(record: (command: string) => void) {
    this.#record = record
  }

  async read(path: string): Promise<string> {
    const is = this.#written.get(path) ?? (await kernelSysctls.read(path).catch(ignoreMissingFile))
    // A link that exists only in this dry run has no sysctls, so read the defaults that it would inherit.
    return is ?? kernelSysctls.read(path.replace(/(?<=\/conf\/).*(?=\/)/, 'default'))
  }

  async write(path: string, value: string): Promise<void> {
    this.#written.set(path, value)
    this.#record(`sysctl -w ${sysctlName(path)}=${value}`)
  }
}
