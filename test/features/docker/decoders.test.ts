/** Fuzzes the decoder of Docker's requests. */

import { IpamDriverError, parseBody } from '../../../src/features/docker/driver.ts'
import { fuzz, ignoreExpectedErrors, stringifyIgnoringBigints } from '../../fuzz/fuzz.ts'
import { mutateBytes, mutateValue } from '../../fuzz/mutate.ts'

fuzz({
  'docker body'(random) {
    const text = JSON.stringify({ PoolID: 'p', Options: { a: 'b' }, Address: '172.16.4.2' })
    const changed =
      random.next() < 0.5
        ? stringifyIgnoringBigints(mutateValue(JSON.parse(text), random))
        : Buffer.from(mutateBytes(Buffer.from(text), random)).toString()
    ignoreExpectedErrors([IpamDriverError], () => parseBody(changed))
  },
})
