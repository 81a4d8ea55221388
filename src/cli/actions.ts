/** Commands that change something with a single call and print one sentence. */

import { parseInterface, parsePrefix } from '../core/ip/prefix.ts'
import { ask, exitCode, fail, type Shared, sentence } from './session.ts'

export const announce = changing('Announce')
export const withdraw = changing('Withdraw')

export const leave = (options: Shared & { readonly force?: true }): Promise<number> =>
  ask(options, 'Leave', { force: options.force === true }, sentence)

export const evict = (node: string, shared: Shared): Promise<number> =>
  ask(shared, 'Evict', { node }, sentence)

export async function purge(shared: Shared): Promise<number> {
  const code = await ask(shared, 'Purge', {}, sentence)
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

export const resync = (shared: Shared): Promise<number> => ask(shared, 'Resync', {}, sentence)

function changing(name: 'Announce' | 'Withdraw') {
  return async (prefix: string, shared: Shared): Promise<number> => {
    if (parsePrefix(prefix)) return ask(shared, name, { prefix }, sentence)
    const canonical = parseInterface(prefix)?.prefix.text
    const message = canonical
      ? `${prefix} has host bits set: write ${canonical}`
      : `${JSON.stringify(prefix)} is not a prefix: write address/length, such as 10.9.0.0/16`
    return fail(shared, 'usage', message)
  }
}
