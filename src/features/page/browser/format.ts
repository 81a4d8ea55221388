/** Formats times, numbers and leases for the page. */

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
