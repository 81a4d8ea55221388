/** Implements `starling services`, and finds services by their names. */

import type { NameLookupRequest, NameLookupResult } from '../../../cli/feature.ts'
import { colourize, wrapText } from '../../../cli/layout.ts'
import { type CommonOptions, callAndPrint, mutatingCallTimeoutMs } from '../../../cli/session.ts'
import { toPrintable } from '../../../core/text/printable.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import type { ServiceInfo } from '../proto/starling.ts'

export function servicesCommand(
  name: string | undefined,
  options: CommonOptions & { readonly forget?: boolean },
): Promise<number> {
  const request = { name: name ?? '' }
  if (options.forget)
    return callAndPrint(
      options,
      'ForgetService',
      request,
      () => `forgot ${toPrintable(request.name)}`,
    )
  return callAndPrint(options, 'Services', request, ({ services: all }) =>
    all.length === 0
      ? 'no container has the label starling.address: see docs/guides/services.md'
      : all.flatMap(formatService).join('\n'),
  )
}

function formatService({ name, addresses, containers, lan }: ServiceInfo): string[] {
  const row = (word: string, isGood: boolean, text: string) =>
    wrapText(colourize(isGood ? 'green' : 'yellow', `  ${word.padEnd(11)}`), text)
  return [
    `${colourize('bold', toPrintable(name))}  ${addresses.join(' ') || 'no address'}`,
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

export async function findService({
  agent,
  name,
}: NameLookupRequest): Promise<NameLookupResult | undefined> {
  try {
    const [service] = (await agent.call('Services', { name }, mutatingCallTimeoutMs)).services
    return service?.addresses.length ? { addresses: service.addresses } : undefined
  } catch (thrown) {
    if (errorCodeOf(thrown) === 'unknown-service') return undefined
    throw thrown
  }
}
