/** Reads and changes links and their addresses. In a dry run, the changes are recorded instead of applied. */

import { release } from 'node:os'
import type { Address } from '../../core/ip/address.ts'
import type { HostAddress, Link } from '../../core/kernel/route.ts'
import { unreachable } from '../../core/step/invariant.ts'
import { formatMissingModules } from '../../core/text/kernel-modules.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { type AddressWriteRequest, encodeAddressChange } from './address-message.ts'
import { kernelSysctls, type SysctlAccess } from './forwarding.ts'
import type { KernelReader } from './kernel-reader.ts'
import {
  encodeLinkAttributeChanges,
  encodeLinkCreation,
  encodeLinkRemoval,
  type LinkAttributeChanges,
  type LinkToCreate,
} from './link-message.ts'
import type { NetlinkRequestEncoder } from './message-writer.ts'
import {
  encodeDisableProxyArpDelay,
  encodeProxyArpSetting,
  encodeProxyNeighbourChange,
} from './neighbour-message.ts'
import type { NetlinkRequestSocket } from './netlink-request-socket.ts'
import { encodeBroadcastRouteRemoval, encodeRemovalOfAdvertisedRoute } from './route-message.ts'

export interface LinkEditor
  extends Pick<KernelReader, 'links' | 'addresses' | 'proxyNdpEntries' | 'routerAdvertisedRoutes'> {
  /** The protocol number that marks an address as added by this agent. */
  readonly protocol: number
  readonly sysctls: SysctlAccess
  /**
   * Applies an edit. Rejects with a NetlinkError whose message starts with `errorPrefix`, or with a
   * `MissingModuleError`.
   */
  write(errorPrefix: string, edit: LinkEdit): Promise<void>
}

export type AddressWithLength = Omit<HostAddress, 'ifindex'>

export type LinkEdit =
  | LinkToCreate
  | (Pick<Link, 'ifindex'> &
      (
        | { readonly type: 'remove' }
        | { readonly type: 'change'; readonly change: LinkAttributeChanges }
        | ({ readonly type: 'address'; readonly action: Action } & AddressWithLength &
            Pick<AddressWriteRequest, 'role'>)
        | { readonly type: 'proxy'; readonly action: Action; readonly address: Address }
        | { readonly type: 'proxy-arp'; readonly on: boolean }
        | { readonly type: 'prompt-proxy'; readonly family: 4 | 6 }
      ))
  | {
      readonly type: 'forget-route'
      readonly route: Parameters<typeof encodeRemovalOfAdvertisedRoute>[1]
    }
  /**
   * Removes the broadcast route that Linux before 5.14 creates for a subnet's first address. Errors are ignored,
   * because later kernels have no such route.
   */
  | { readonly type: 'forget-broadcast'; readonly address: Address }

type Action = 'add' | 'remove'

/** Thrown if the kernel does not support a link type, even after trying to load its module. */
export class MissingModuleError extends Error {
  constructor(module: string) {
    super(formatMissingModules({ release: release(), modules: [module] }))
  }
}

export const createLinkEditor = (
  socket: NetlinkRequestSocket,
  reader: KernelReader,
  protocol: number,
): LinkEditor => ({
  protocol,
  sysctls: kernelSysctls,
  links: () => reader.links(),
  addresses: () => reader.addresses(),
  proxyNdpEntries: () => reader.proxyNdpEntries(),
  routerAdvertisedRoutes: () => reader.routerAdvertisedRoutes(),
  async write(failure, edit) {
    const message = encoderForEdit(edit, protocol)
    if (edit.type === 'forget-broadcast') await socket.request(message)
    else
      await socket.requestOrThrow(failure, message).catch((thrown) => {
        // If creating a link fails with ENOTSUP, its kernel module is missing. Only edits that create a link have a
        // `name`, and their `type` is the module's name.
        throw 'name' in edit && errorCodeOf(thrown) === 'ENOTSUP'
          ? new MissingModuleError(edit.type)
          : thrown
      })
  },
})

const encoderForEdit =
  (edit: LinkEdit, protocol: number): NetlinkRequestEncoder =>
  (writer) => {
    switch (edit.type) {
      case 'bridge':
      case 'vxlan':
      case 'wireguard':
        return encodeLinkCreation(writer, edit)
      case 'remove':
        return encodeLinkRemoval(writer, edit.ifindex)
      case 'change':
        return encodeLinkAttributeChanges(writer, edit.ifindex, edit.change)
      case 'address':
        return encodeAddressChange(writer, edit.action, { ...edit, ...edit.address, protocol })
      case 'proxy':
        return encodeProxyNeighbourChange(writer, edit.action, { ...edit, protocol })
      case 'proxy-arp':
        return encodeProxyArpSetting(writer, edit)
      case 'prompt-proxy':
        return encodeDisableProxyArpDelay(writer, edit)
      case 'forget-route':
        return encodeRemovalOfAdvertisedRoute(writer, edit.route)
      case 'forget-broadcast':
        return encodeBroadcastRouteRemoval(writer, edit.address)
      default:
        return unreachable(edit)
    }
  }
