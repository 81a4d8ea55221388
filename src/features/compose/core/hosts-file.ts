/**
 * The /etc/hosts of a member on Docker 28.0 to 29.6. Those versions write an address from an IPAM plugin
 * as `::ffff:10.48.0.2`, so that musl finds no IPv4 address for the container's own name.
 *
 * A comment gives the container's names with its MAC address, which is all that Docker tells when it asks for an
 * address. The agent adds the entries below that comment.
 */

export function needsOwnHostsFile(dockerVersion: string): boolean {
  const [major, minor = 0] = dockerVersion.split('.').map(Number)
  return major === 28 || (major === 29 && minor < 7)
}

export interface OwnName {
  readonly mac: string
  /** The host name, with the domain name if there is one. */
  readonly name: string
}

const standardEntries = [
  '127.0.0.1\tlocalhost',
  '::1\tlocalhost ip6-localhost ip6-loopback',
  'fe00::\tip6-localnet',
  'ff00::\tip6-mcastprefix',
  'ff02::1\tip6-allnodes',
  'ff02::2\tip6-allrouters',
]

export function formatHostsFile(
  extraHosts: readonly (readonly [name: string, address: string])[],
  { mac, name }: OwnName,
): string {
  const comment = `# ${mac} is ${[...new Set([name, name.replace(/\..*/, '')])].join(' ')}`
  return [
    ...standardEntries,
    ...extraHosts.map(([name, address]) => `${address}\t${name}`),
    comment,
    '',
  ].join('\n')
}

const blockPattern = /^(# ([0-9a-f:]{17}) is (.*)\n)(?:\S+\t\3\n)*/m

export const macInHostsFile = (text: string): string | undefined => blockPattern.exec(text)?.[2]

/** As in Docker, the lines that a container has appended last only until it stops. */
export function fillHostsFile(
  text: string,
  addressesOf: (mac: string) => readonly string[],
): string {
  const match = blockPattern.exec(text)
  if (!match) return text
  const [block, comment, mac = '', names] = match
  const entries = addressesOf(mac).map((address) => `${address}\t${names}\n`)
  const appended = entries.length > 0 ? text.slice(match.index + block.length) : ''
  return [text.slice(0, match.index), comment, ...entries, appended].join('')
}
