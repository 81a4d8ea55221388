/** Formats times, numbers, leases and addresses for the page. */

import { formatLeaseNames } from '../../../messages/status/format.ts'
import { formatKernelRoute } from '../../../messages/status/route.ts'
import type * as api from '../../../wire/proto/starling.ts'

/** Formats the local time, with the date if it is not today. */
export function formatLocalTime(time: string | number): string {
  const at = new Date(time)
  if (Number.isNaN(at.getTime())) return String(time)
  const clock = at.toLocaleTimeString('en-GB')
  return at.toDateString() === new Date().toDateString()
    ? clock
    : `${at.getFullYear()}-${padToTwoDigits(at.getMonth() + 1)}-${padToTwoDigits(at.getDate())} ${clock}`
}

const padToTwoDigits = (part: number): string => String(part).padStart(2, '0')

export const formatCount = (count: number, singular: string, plural = `${singular}s`): string =>
  `${formatWithThousandsSeparators(count)} ${count === 1 ? singular : plural}`

export const formatWithThousandsSeparators = (count: number | string): string =>
  BigInt(count).toLocaleString('en')

export const formatKernelRouteCell = ({ kernel }: api.RouteInfo): string =>
  kernel ? formatKernelRoute(kernel) : '–'

/** Describes the container that holds a lease. Uses the container's id if it has no name. */
export const formatLeaseHolder = (lease: api.LeaseInfo): string =>
  `${formatLeaseNames(lease) || lease.id || 'somebody'} (${[lease.door, lease.network].filter((part) => part !== '').join(', ')})`

export function describeAddress(answer: api.ExplainResponse): string {
  const { address, state, lease, unanswered, claims, route } = answer
  const node = (route?.kind === 'kept' ? route.name : claims[0]?.name) ?? 'its node'
  switch (state) {
    case 'leased':
      return lease
        ? `${address} is held by ${formatLeaseHolder(lease)} on ${node} since ${formatLocalTime(lease.since)}.`
        : `${address} is leased.`
    case 'translated':
      return `${address} is ${answer.translation}.`
    case 'outside':
      return `${address} is in no subnet of the cluster.`
    case 'free':
      return `${address} is free, in the subnet of ${node}.`
    case 'resting':
      return `${address} is free, and was released at ${formatLocalTime(answer.released)}.`
    case 'network':
    case 'gateway':
    case 'broadcast':
      return `${address} is the ${state} address of the subnet of ${node}.`
    default:
      return unanswered === ''
        ? `Only ${node} knows who has ${address}.`
        : `Only ${node} knows who has ${address}, and cannot be asked: ${unanswered}.`
  }
}
