/** Handles calls about containers' addresses: listing, granting and releasing them. */

import { toDnsNames } from '../core/addresses/dns-names.ts'
import type { AddressInUse, ContainerAttachment, LeaseSource } from '../core/addresses/lease.ts'
import { type Address, type Family, parseAddress } from '../core/ip/address.ts'
import type { CommandResult } from '../core/vocabulary/effect.ts'
import type { AgentControl } from '../ports/agent-control.ts'
import type { LeaseInfo, LeaseResponse, ReleaseLeaseRequest } from '../wire/proto/starling.ts'
import { type CallHandlers, CallRefusedError, unwrapCommandResult } from './grpc-handlers.ts'
import { toLeaseInfoList, toSubnetUseInfo } from './lease-views.ts'

const maxIdBytes = 1_024
const leaseSources: readonly LeaseSource[] = ['cni', 'docker', 'grpc', 'manual']

export function leaseHandlers(agentControl: AgentControl) {
  const respond = (result: CommandResult): LeaseResponse => {
    const { message, leases = [] } = unwrapCommandResult(result)
    return { message, leases: toLeaseInfoList(leases, agentControl.view()) }
  }
  return {
    Leases: async () => {
      const view = agentControl.view()
      return {
        subnets: view.ipam.subnets.map(toSubnetUseInfo),
        leases: toLeaseInfoList(view.ipam.leases(), view),
      }
    },
    AllocateLease: async ({ id, name, addresses, families }) =>
      respond(
        await agentControl.command({
          type: 'allocate',
          request: {
            attachment: manualAttachment(id),
            name,
            naming: toDnsNames([name]),
            addresses: addresses.map(parseAddressFromRequest),
            families: families.length === 0 ? 'served' : families.map(parseFamilyFromRequest),
            ...emptyWitnessAndMac,
          },
        }),
      ),
    ReleaseLease: async (request) =>
      respond(
        await agentControl.command({
          type: 'release',
          ...resolveReleaseTarget(request, agentControl),
        }),
      ),
    AdoptLeases: async ({ leases }) =>
      respond(await agentControl.command({ type: 'adopt', held: leases.map(toAddressInUse) })),
  } satisfies Partial<CallHandlers>
}

const emptyWitnessAndMac = { witness: { bootId: '', path: '', inode: '' }, mac: '' } as const

function manualAttachment(id: string): ContainerAttachment {
  if (id === '')
    throw new CallRefusedError(
      'invalid-id',
      'the id is empty: give a name for the holder of the address',
    )
  if (Buffer.byteLength(id) > maxIdBytes)
    throw new CallRefusedError('invalid-id', 'the id is too long')
  return { door: 'manual', network: '', id, ifname: '' }
}

function resolveReleaseTarget(
  { id, address }: ReleaseLeaseRequest,
  agentControl: AgentControl,
): { attachment: ContainerAttachment; address: Address | undefined } {
  if (address === '') return { attachment: manualAttachment(id), address: undefined }
  const requested = parseAddressFromRequest(address)
  const lease = agentControl.view().ipam.at(requested)
  // If the address has no lease, use a dummy attachment. The release command requires an attachment, and releasing an
  // unused address must succeed.
  return { attachment: lease?.attachment ?? manualAttachment('nobody'), address: requested }
}

function toAddressInUse(lease: LeaseInfo): AddressInUse {
  const door = leaseSources.find((each) => each === lease.door)
  if (!door)
    throw new CallRefusedError(
      'invalid-door',
      `${JSON.stringify(lease.door)} is not one of ${leaseSources.join(', ')}`,
    )
  return {
    attachment: { door, network: lease.network, id: lease.id, ifname: lease.interface },
    address: parseAddressFromRequest(lease.address),
    name: lease.name,
    witness: emptyWitnessAndMac.witness,
    mac: lease.mac,
  }
}

/** Parses an IP address from a request. Throws a `CallRefusedError` if it is invalid. */
export function parseAddressFromRequest(text: string): Address {
  const address = parseAddress(text)
  if (address) return address
  throw new CallRefusedError(
    'invalid-address',
    `${JSON.stringify(text.slice(0, 64))} is not an IP address`,
  )
}

function parseFamilyFromRequest(number: number): Family {
  if (number === 4 || number === 6) return number
  throw new CallRefusedError('invalid-family', `${number} is not an address family: give 4 or 6`)
}
