/** Describes the path to another host. */

/** Describes the path to a host for the operator. The text says "wrapped" for a tunnelled path. */
export function describePath({
  endpoint,
  wrapped,
  relay,
}: {
  readonly endpoint: string
  readonly wrapped?: string
  readonly relay?: string
}): string {
  if (!wrapped) return `direct to ${endpoint}`
  if (wrapped === 'encrypted')
    return relay ? `encrypted, relayed by ${relay}` : `encrypted to ${endpoint}`
  return `wrapped to ${endpoint} (${tunnelReasonTexts.get(wrapped) ?? wrapped})`
}

const tunnelReasonTexts: ReadonlyMap<string, string> = new Map([
  ['behind-router', 'behind a router'],
  ['other-family', 'no next hop of this family'],
  ['always', 'tunnel: always'],
  ['always-there', 'tunnel: always there'],
  ['direct-silent', 'direct is blocked'],
])
