/** Recognizes ufw in the host's rules. */

import type { IptablesTable } from '../iptables-variants.ts'

/** True if ufw is enabled and denies routed packets. ufw then sets the policy of FORWARD itself. */
export const doesUfwDenyRouting = ({ rules }: IptablesTable): boolean =>
  ['ufw', 'ufw6'].some((name) =>
    rules.get(`${name}-skip-to-policy-forward`)?.some((rule) => /^-j (DROP|REJECT)/.test(rule)),
  )
