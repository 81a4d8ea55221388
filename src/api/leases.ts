/** Handles calls about containers' addresses: listing, granting and releasing them. */

import type { Attachment, Grantor, HeldAddress } from '../core/addresses/lease.ts'
import { namingOf } from '../core/addresses/naming.ts'
import type { CommandResult } from '../core/effect.ts'
import { type Address, type Family, parseAddress } from '../core/ip/address.ts'
import type { Operator } from '../ports/operator.ts'
import type { LeaseMessage, LeaseResponse, ReleaseLeaseRequest } from '../wire/proto/starling.ts'
import { accepted, type Handlers, Refused } from './answer.ts'
import { leaseMessages, subnetUseMessage } from './lease-views.ts'

const idBytesMax = 1_024
const grantors: readonly Grantor[] = ['cni', 'docker', 'grpc', 'manual']

export function leaseHandlers(operator: Operator) {
  const respond = (result: CommandResult): LeaseResponse => {
    const { message, leases = [] } = accepted(result)
    return { message, leases: leaseMessages(leases, operator.view()) }
  }
  return {
    Leases: async () => {
      const view = operator.view()
      return {
        subnets: view.ipam.subnets.map(subnetUseMessage),
        leases: leaseMessages(view.ipam.leases(), view),
      }
    },
    AllocateLease: async ({ id, name, addresses, families }) =>
      respond(
        await operator.command({
          type: 'allocate',
          request: {
            attachment: manual(id),
            name,
            naming: namingOf([name]),
            addresses: addresses.map(addressOf),
            families: families.length === 0 ? 'served' : families.map(familyOf),
            ...unwitnessed,
          },
        }),
      ),
    ReleaseLease: async (request) =>
      respond(await operator.command({ type: 'release', ...released(request, operator) })),
    AdoptLeases: async ({ leases }) =>
      respond(await operator.command({ type: 'adopt', held: leases.map(heldOf) })),
  } satisfies Partial<Handlers>
}

const unwitnessed = { witness: { bootId: '', path: '', inode: '' }, mac: '' } as const

function manual(id: string): Attachment {
  if (id === '')
    throw new Refused('invalid-id', 'the id is empty: give a name for the holder of the address')
  if (Buffer.byteLength(id) > idBytesMax) throw new Refused('invalid-id', 'the id is too long')
  return { door: 'manual', network: '', id, ifname: '' }
}

function released(
  { id, address }: ReleaseLeaseRequest,
  operator: Operator,
): { attachment: Attachment; address: Address | undefined } {
  if (address === '') return { attachment: manual(id), address: undefined }
  const asked = addressOf(address)
  const lease = operator.view().ipam.at(asked)
  // Releasing an unused address succeeds. It has no attachment, so use a placeholder.
  return { attachment: lease?.attachment ?? manual('nobody'), address: asked }
}

function heldOf(lease: LeaseMessage): HeldAddress {
  const door = grantors.find((each) => each === lease.door)
  if (!door)
    throw new Refused(
      'invalid-door',
      `${JSON.stringify(lease.door)} is not one of ${grantors.join(', ')}`,
    )
  return {
    attachment: { door, network: lease.network, id: lease.id, ifname: lease.interface },
    address: addressOf(lease.address),
    name: lease.name,
    witness: unwitnessed.witness,
    mac: lease.mac,
  }
}

/** Parses an IP address from a request. Throws a `Refused` if it is invalid. */
export function addressOf(text: string): Address {
  const address = parseAddress(text)
  if (address) return address
  throw new Refused('invalid-address', `${JSON.stringify(text.slice(0, 64))} is not an IP address`)
}

function familyOf(number: number): Family {
  if (number === 4 || number === 6) return number
  throw new Refused('invalid-family', `${number} is not an address family: give 4 or 6`)
}
