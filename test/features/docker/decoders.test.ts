/** Fuzzes the decoder of Docker's requests. */

import { IpamDriverError, parseBody } from '../../../src/features/docker/driver.ts'
import { callIgnoringAllowedErrors, fuzz, stringifyIgnoringBigints } from '../../fuzz/fuzz.ts'
import { mutateBytes, mutateValue } from '../../fuzz/mutate.ts'

fuzz({
  'docker body'(chance) {
    const text = JSON.stringify({ PoolID: 'p', Options: { a: 'b' }, Address: '172.16.4.2' })
    const changed =
      chance.next() < 0.5
        ? stringifyIgnoringBigints(mutateValue(JSON.parse(text), chance))
        : Buffer.from(mutateBytes(Buffer.from(text), chance)).toString()
    callIgnoringAllowedErrors([IpamDriverError], () => parseBody(changed))
  },
})
