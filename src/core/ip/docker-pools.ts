/** dockerd's default pools, and the length of the networks that it cuts from them. */

import { prefix } from './prefix.ts'

export const dockerDefaultPools = [
  { base: prefix(4, 0xac11_0000n, 16), length: 16 },
  { base: prefix(4, 0xac12_0000n, 15), length: 16 },
  { base: prefix(4, 0xac14_0000n, 14), length: 16 },
  { base: prefix(4, 0xac18_0000n, 13), length: 16 },
  { base: prefix(4, 0xc0a8_0000n, 16), length: 20 },
]
