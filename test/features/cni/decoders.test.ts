/** Fuzzes the decoder of the plugin's calls. */

import { parseRawCniCall } from '../../../src/features/cni/wire/call.ts'
import { parseRequest } from '../../../src/features/cni/wire/request.ts'
import { fuzz, stringifyIgnoringBigints } from '../../fuzz/fuzz.ts'
import { mutateBytes, mutateValue } from '../../fuzz/mutate.ts'
import { encodeCniCall } from './wire/calls.ts'

const netconf = {
  cniVersion: '1.1.0',
  name: 'net',
  type: 'bridge',
  ipam: { type: 'starling-ipam' },
  prevResult: { cniVersion: '1.1.0', ips: [{ address: '172.16.4.2/22', gateway: '172.16.4.1' }] },
  args: { cni: { ips: ['172.16.4.2'] } },
  'cni.dev/valid-attachments': [{ containerID: 'c1', ifname: 'eth0' }],
}

fuzz({
  'cni call'(random) {
    const command = random.pick(['ADD', 'DEL', 'CHECK', 'GC', 'STATUS'])
    const config = stringifyIgnoringBigints(mutateValue(netconf, random))
    const body =
      random.next() < 0.5
        ? encodeCniCall(command, config)
        : mutateBytes(encodeCniCall(command, netconf), random)
    const call = parseRawCniCall(body)
    if (call) parseRequest(call)
  },
})
