/** The simple commands, such as `announce` and `evict`, which make one API call and print a one-sentence result. */

import { parseInterfaceAddress, parsePrefix } from '../core/ip/prefix.ts'
import {
  type CommonOptions,
  callAndPrint,
  exitCode,
  printableMessageOf,
  reportFailure,
} from './session.ts'

export const announcePrefixCommand = changing('Announce')
export const withdrawPrefixCommand = changing('Withdraw')

export const leaveCommand = (options: CommonOptions & { readonly force?: true }): Promise<number> =>
  callAndPrint(options, 'Leave', { force: options.force === true }, printableMessageOf)

export const evictCommand = (node: string, shared: CommonOptions): Promise<number> =>
  callAndPrint(shared, 'Evict', { node }, printableMessageOf)

export async function purgeCommand(shared: CommonOptions): Promise<number> {
  const code = await callAndPrint(shared, 'Purge', {}, printableMessageOf)
  if (code === exitCode.unreachable) {
    // No agent is reachable, so show how to remove its routes with `ip`.
    console.error('without an agent, remove its routes by hand:')
    console.error('  ip route flush proto 83; ip -6 route flush proto 83')
    console.error(
      '(another number or table if the agent was configured with --protocol or --table)',
    )
    console.error('starling down also removes its rules and devices, and leaves the cluster')
  }
  return code
}

export const resyncCommand = (shared: CommonOptions): Promise<number> =>
  callAndPrint(shared, 'Resync', {}, printableMessageOf)

function changing(name: 'Announce' | 'Withdraw') {
  return async (prefix: string, shared: CommonOptions): Promise<number> => {
    if (parsePrefix(prefix)) return callAndPrint(shared, name, { prefix }, printableMessageOf)
    const canonical = parseInterfaceAddress(prefix)?.prefix.text
    const message = canonical
      ? `${prefix} has host bits set: write ${canonical}`
      : `${JSON.stringify(prefix)} is not a prefix: write address/length, such as 10.9.0.0/16`
    return reportFailure(shared, 'usage', message)
  }
}
