/** The simple commands, such as `announce` and `evict`, which make one API call and print a one-sentence result. */

import { parseInterfaceAddress, parsePrefix } from '../core/ip/prefix.ts'
import {
  type CommonOptions,
  callAndPrint,
  exitCode,
  printableMessageOf,
  reportFailure,
} from './session.ts'

export const announcePrefixCommand = createPrefixCommand('Announce')
export const withdrawPrefixCommand = createPrefixCommand('Withdraw')

export const leaveCommand = (options: CommonOptions & { readonly force?: true }): Promise<number> =>
  callAndPrint(options, 'Leave', { force: options.force === true }, printableMessageOf)

export const evictCommand = (node: string, options: CommonOptions): Promise<number> =>
  callAndPrint(options, 'Evict', { node }, printableMessageOf)

export async function purgeCommand(options: CommonOptions): Promise<number> {
  const code = await callAndPrint(options, 'Purge', {}, printableMessageOf)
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

export const resyncCommand = (options: CommonOptions): Promise<number> =>
  callAndPrint(options, 'Resync', {}, printableMessageOf)

function createPrefixCommand(name: 'Announce' | 'Withdraw') {
  return async (prefix: string, options: CommonOptions): Promise<number> => {
    if (parsePrefix(prefix)) return callAndPrint(options, name, { prefix }, printableMessageOf)
    const canonical = parseInterfaceAddress(prefix)?.prefix.text
    const message = canonical
      ? `${prefix} has host bits set: write ${canonical}`
      : `${JSON.stringify(prefix)} is not a prefix: write address/length, such as 10.9.0.0/16`
    return reportFailure(options, 'usage', message)
  }
}
