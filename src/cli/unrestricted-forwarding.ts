/** The warning that `up`, `down` and `doctor` print if starling has enabled forwarding and no firewall restricts it. */

import type { Family } from '../core/ip/address.ts'

export const unrestrictedForwardingWarning = (families: readonly Family[]): string =>
  `starling has switched ${families.map((family) => `IPv${family}`).join(' and ')} forwarding on, and no firewall limits it: this host routes for any machine on its networks`

export const unrestrictedForwardingAdvice =
  'if it should not, run starling set allowFrom=none (docs/guides/outside-access.md)'
