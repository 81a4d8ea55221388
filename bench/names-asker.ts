/** Reads names from stdin, asks a resolver for each until it has an address, and prints the time of that answer. */

import { Resolver } from 'node:dns/promises'
import { createInterface } from 'node:readline'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'

const resolver = new Resolver()
resolver.setServers(process.argv.slice(2))
console.log('ready')
for await (const name of createInterface({ input: process.stdin })) {
  await until(name, () => resolver.resolve4(name).catch(() => undefined), 10_000, { pauseMs: 10 })
  console.log(monotonicNow())
}
