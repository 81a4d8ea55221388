/** Keeps the WireGuard device in its desired state. Uses kernel WireGuard if available, and wireguard-go otherwise. */

import type {
  DesiredWireguardState,
  ResourceReconcileResult,
} from '../../../core/kernel/resources.ts'
import {
  collectPeerRxBytes,
  WireguardPeerPlanner,
} from '../../../core/paths/encryption/wireguard-peer-planner.ts'
import { wireguardDeviceNameFor } from '../../../core/text/device-names.ts'
import type { LinkDetails } from '../../../ports/links.ts'
import { ensureSysctl, kernelSysctls } from '../forwarding.ts'
import { type LinkEditor, MissingModuleError } from '../link-editor.ts'
import { bringUpTunnelDevice } from '../tunnel.ts'
import type { WireguardControl } from './control.ts'
import { KernelWireguardControl } from './kernel-control.ts'
import { WireguardGoControl } from './wireguard-go-control.ts'

export class WireguardDevice {
  readonly #editor: LinkEditor
  readonly #name: string
  readonly #privateKey: Uint8Array | undefined
  readonly #peerPlanner = new WireguardPeerPlanner()
  readonly #userspaceControl: WireguardGoControl
  #kernelControl: KernelWireguardControl | undefined

  constructor(editor: LinkEditor, privateKey: Uint8Array | undefined) {
    this.#editor = editor
    this.#name = wireguardDeviceNameFor(editor.protocol)
    this.#privateKey = privateKey
    this.#userspaceControl = new WireguardGoControl(this.#name)
  }

  async configure(wanted: DesiredWireguardState | undefined): Promise<ResourceReconcileResult> {
    const privateKey = this.#privateKey
    let link = await this.#findLink()
    if (link && link.kind !== 'wireguard' && link.kind !== 'tun')
      return { error: `${this.#name} exists and is not a WireGuard device` }
    // Remove the device if it is no longer wanted, which also stops wireguard-go. Also remove a wireguard-go device
    // whose control socket is gone, because it can never be configured again.
    if (link && (!wanted || (link.kind === 'tun' && !this.#userspaceControl.hasControlSocket))) {
      await this.#editor.write(`cannot remove ${this.#name}`, {
        type: 'remove',
        ifindex: link.ifindex,
      })
      link = undefined
    }
    if (!wanted || !privateKey) return {}
    const creationError = link ? undefined : await this.#create()
    if (creationError)
      return { error: `${creationError}; wireguard-go is not on the PATH`, isProgramMissing: true }
    link ??= await this.#findLink()
    if (!link) return { error: `${this.#name} vanished` }
    const control = this.#controlOf(link)
    const found = await control.read()
    const { port } = wanted
    // Ignore the key's first and last byte, because WireGuard changes bits in them (Curve25519 clamping).
    const hasKey =
      Buffer.compare(found.privateKey.subarray(1, 31), privateKey.subarray(1, 31)) === 0
    if (!hasKey || found.port !== port) await control.writeSettings({ privateKey, port })
    await control.writePeers(this.#peerPlanner.planChanges(wanted.peers, found.peers))
    await bringUpTunnelDevice(this.#editor, link, wanted)
    return {
      isUserspace: link.kind === 'tun',
      counters: collectPeerRxBytes(wanted.peers, found.peers),
    }
  }

  async close(): Promise<void> {
    await this.#kernelControl?.close()
  }

  #controlOf({ kind }: LinkDetails): WireguardControl {
    if (kind === 'tun') return this.#userspaceControl
    this.#kernelControl ??= new KernelWireguardControl(this.#name)
    return this.#kernelControl
  }

  /** Creates the device. Returns an error message if neither kernel WireGuard nor wireguard-go is available. */
  async #create(): Promise<string | undefined> {
    const name = this.#name
    try {
      await this.#editor.write(`cannot create ${name}`, { type: 'wireguard', name })
    } catch (thrown) {
      if (!(thrown instanceof MissingModuleError)) throw thrown
      if (!(await this.#userspaceControl.start())) return thrown.message
      // Disable ICMP redirects, as kernel WireGuard does. A host that relays between two peers sends packets out of
      // the device they arrived on, which would trigger useless redirects.
      await Promise.allSettled(
        ['all', name].map((link) =>
          ensureSysctl(kernelSysctls, `net/ipv4/conf/${link}/send_redirects`, '0'),
        ),
      )
    }
    return undefined
  }

  async #findLink(): Promise<LinkDetails | undefined> {
    return (await this.#editor.links()).find(({ name }) => name === this.#name)
  }
}
