/** Checks that a container loses no pings while a test performs some action. */

import assert from 'node:assert/strict'

/** Pings each address 50 times a second, from before `action` until after it. `sh` runs a script in the container. */
export async function assertNoPingLost(
  sh: (script: string) => Promise<string>,
  addresses: readonly string[],
  action: () => Promise<unknown>,
): Promise<void> {
  const forEach = (command: string) => sh(`for to in ${addresses.join(' ')}; do ${command}\ndone`)
  const waitForNextReply =
    'n=$(grep -c seq= /tmp/$to); while [ $(grep -c seq= /tmp/$to) = $n ]; do sleep .1; done'
  await forEach(': > /tmp/$to; ping -i 0.02 $to > /tmp/$to 2>&1 &')
  await forEach(waitForNextReply)
  await action()
  await forEach(waitForNextReply)
  await sh('killall ping')
  for (const address of addresses) {
    const printed = await sh(`cat /tmp/${address}`)
    const answered = new Set(printed.match(/(?<=seq=)\d+/g)?.map(Number))
    assert.equal(answered.size, Math.max(...answered) + 1, `pings that ${address} answered`)
  }
}
