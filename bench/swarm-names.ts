/** Waits for the answers of Docker's resolver about the containers of other hosts. */

import { until } from '../simulations/lab/poll.ts'
import { runAllowingFailure } from '../simulations/lab/programs.ts'
import { type ByNetwork, type Containers, inside, networks } from './swarm-hosts.ts'

export async function namesKnown(containers: ByNetwork<Containers>): Promise<void> {
  for (const network of networks)
    for (const host of ['near', 'far'] as const)
      await answered(containers[network], host, 'NOERROR')
}

/** Waits until Docker's resolver in the first container gives this status for the container of `host`. */
export function answered(
  containers: Containers,
  host: keyof Containers,
  status: string,
): Promise<unknown> {
  const { name } = containers[host]
  const dig = inside(containers.first, 'dig', '-r', '+tries=1', '+timeout=1', '@127.0.0.11', name)
  const isSo = async () => (await runAllowingFailure(dig)).stdout.includes(`status: ${status},`)
  return until(`${name} is ${status}`, isSo, 180_000)
}
