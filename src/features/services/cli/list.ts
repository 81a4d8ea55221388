/** Implements `starling services`, and finds services by their names. */

import type { Named, Search } from '../../../cli/feature.ts'
import { paint, wrap } from '../../../cli/layout.ts'
import { actionMs, ask, type Shared } from '../../../cli/session.ts'
import { printable } from '../../../core/text/printable.ts'
import { codeOf } from '../../../ports/thrown.ts'
import type { ServiceMessage } from '../proto/starling.ts'

export function services(
  name: string | undefined,
  options: Shared & { readonly forget?: boolean },
): Promise<number> {
  const request = { name: name ?? '' }
  if (options.forget)
    return ask(options, 'ForgetService', request, () => `forgot ${printable(request.name)}`)
  return ask(options, 'Services', request, ({ services: all }) =>
    all.length === 0
      ? 'no container has the label starling.address: see docs/guides/services.md'
      : all.flatMap(linesOf).join('\n'),
  )
}

function linesOf({ name, addresses, containers, lan }: ServiceMessage): string[] {
  const row = (word: string, isGood: boolean, text: string) =>
    wrap(paint(isGood ? 'green' : 'yellow', `  ${word.padEnd(11)}`), text)
  return [
    `${paint('bold', printable(name))}  ${addresses.join(' ') || 'no address'}`,
    ...lan.flatMap(({ address, holders }) =>
      row('LAN', holders.length === 1, `${address}, held by ${holders.join(' and ') || 'nobody'}`),
    ),
    ...containers.flatMap(({ name: container, addresses: own, nodeName, ready, reason }) =>
      row(
        ready ? 'ready' : 'not ready',
        ready,
        `${container} on ${nodeName} at ${own.join(' ')}${reason && `: ${reason}`}`,
      ),
    ),
    ...(containers.length === 0 ? row('not ready', false, 'it has no container') : []),
  ]
}

export async function findService({ agent, name }: Search): Promise<Named | undefined> {
  try {
    const [service] = (await agent.call('Services', { name }, actionMs)).services
    return service?.addresses.length ? { addresses: service.addresses } : undefined
  } catch (thrown) {
    if (codeOf(thrown) === 'unknown-service') return undefined
    throw thrown
  }
}
