/** Starts the DNS server. */

import type { DaemonContext, Running } from '../../daemon/hooks.ts'
import type { Own } from './feature.ts'
import { serveDns } from './server.ts'

export async function start(context: DaemonContext<Own>): Promise<Running | undefined> {
  const { config, operator, offers } = context
  const { names } = operator.view()
  if (!names) return undefined
  const written = config.dnsResolver
  const resolvers = written.length > 0 ? written.filter((each) => each !== 'none') : undefined
  offers.dns = await serveDns({ ...context, names, resolvers, docker: offers.docker })
  return offers.dns
}
