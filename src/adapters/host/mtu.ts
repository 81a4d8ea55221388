/** Reads the MTU of an interface. */

import { readFile } from 'node:fs/promises'

export async function readInterfaceMtu(uplink: string): Promise<number | undefined> {
  const mtu = Number(await readFile(`/sys/class/net/${uplink}/mtu`, 'utf8').catch(() => ''))
  return Number.isInteger(mtu) && mtu >= 68 ? mtu : undefined
}
