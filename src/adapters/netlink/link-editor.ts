/** Reads and changes links and their addresses. A dry run has an editor that only records the changes. */

import { release } from 'node:os'
import type { Address } from '../../core/ip/address.ts'
import type { HostAddress, Link } from '../../core/kernel/route.ts'
import { unreachable } from '../../core/step/invariant.ts'
import { formatMissingModules } from '../../core/text/kernel-modules.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { type AddressWriteRequest, writeAddress } from './address-message.ts'
import { kernelSysctls, type SysctlAccess } from './forwarding.ts'
import {
  type LinkChange,
  type NewLink,
  writeLinkChange,
  writeLinkRemoval,
  writeNewLink,
} from './link-message.ts'
import type { WriteRequest } from './message.ts'
import { writeProxiedNeighbour, writeProxyArp, writeZeroProxyDelay } from './neighbour-message.ts'
import type { KernelReader } from './reader.ts'
import { writeAdvertisedRouteRemoval, writeBroadcastRouteRemoval } from './route-message.ts'
import type { RequestSocket } from './socket.ts'

export interface LinkEditor
  extends Pick<KernelReader, 'links' | 'addresses' | 'proxied' | 'learned'> {
  /** The protocol number that marks an address as added by this agent. */
  readonly protocol: number
  readonly settings: SysctlAccess
  /** Applies an edit. Rejects with a NetlinkError whose message starts with `failure`, or with a `MissingModuleError`. */
  write(failure: string, edit: LinkEdit): Promise<void>
}

export type AddressWithLength = Omit<HostAddress, 'ifindex'>

export type LinkEdit =
  | NewLink
  | (Pick<Link, 'ifindex'> &
      (
        | { readonly type: 'remove' }
        | { readonly type: 'change'; readonly change: LinkChange }
        | ({ readonly type: 'address'; readonly action: Action } & AddressWithLength &
            Pick<AddressWriteRequest, 'role'>)
        | { readonly type: 'proxy'; readonly action: Action; readonly address: Address }
        | { readonly type: 'proxy-arp'; readonly on: boolean }
        | { readonly type: 'prompt-proxy'; readonly family: 4 | 6 }
      ))
  | {
      readonly type: 'forget-route'
      readonly route: Parameters<typeof writeAdvertisedRouteRemoval>[1]
    }
  /** Removes the broadcast route for an address. Errors are ignored, because most kernels have no such route. */
  | { readonly type: 'forget-broadcast'; readonly address: Address }

type Action = 'add' | 'remove'

/** Thrown if the kernel does not support a link type, even after trying to load its module. */
export class MissingModuleError extends Error {
  constructor(module: string) {
    super(formatMissingModules({ release: release(), modules: [module] }))
  }
}

export const createLinkEditor = (
  socket: RequestSocket,
  reader: KernelReader,
  protocol: number,
): LinkEditor => ({
  protocol,
  settings: kernelSysctls,
  links: () => reader.links(),
  addresses: () => reader.addresses(),
  proxied: () => reader.proxied(),
  learned: () => reader.learned(),
  async write(failure, edit) {
    const message = encoder(edit, protocol)
    if (edit.type === 'forget-broadcast') await socket.request(message)
    else
      await socket.perform(failure, message).catch((thrown) => {
        // Only edits that create a link have a `name`, and their `type` is also the name of the kernel module.
        throw 'name' in edit && errorCodeOf(thrown) === 'ENOTSUP'
          ? new MissingModuleError(edit.type)
          : thrown
      })
  },
})

const encoder =
  (edit: LinkEdit, protocol: number): WriteRequest =>
  (writer) => {
    switch (edit.type) {
      case 'bridge':
      case 'vxlan':
      case 'wireguard':
        return writeNewLink(writer, edit)
      case 'remove':
        return writeLinkRemoval(writer, edit.ifindex)
      case 'change':
        return writeLinkChange(writer, edit.ifindex, edit.change)
      case 'address':
        return writeAddress(writer, edit.action, { ...edit, ...edit.address, protocol })
      case 'proxy':
        return writeProxiedNeighbour(writer, edit.action, { ...edit, protocol })
      case 'proxy-arp':
        return writeProxyArp(writer, edit)
      case 'prompt-proxy':
        return writeZeroProxyDelay(writer, edit)
      case 'forget-route':
        return writeAdvertisedRouteRemoval(writer, edit.route)
      case 'forget-broadcast':
        return writeBroadcastRouteRemoval(writer, edit.address)
      default:
        return unreachable(edit)
    }
  }
