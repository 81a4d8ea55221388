/**
 * Writes the forwarding rules of Docker 29, which no Debian release has, in the form that its documentation shows. The
 * host has starling's network, the ordinary network `other0` with a published port, and the internal network `back0`.
 */

export interface Docker29Host {
  /** The address of a container on starling's network. */
  readonly container: string
  /** False for a network that was created before Docker 28. */
  readonly isUnprotected: boolean
}

/** The networks besides starling's. Each has its gateway at `.1` and a container at `.2`. */
export const dockerNetworks = { other0: '192.168.201', back0: '192.168.202' } as const

const other = `${dockerNetworks.other0}.2`
const back = `${dockerNetworks.back0}.0/24`

/** Returns a shell script for the default backend, iptables. */
export const docker29WithIptables = ({ container, isUnprotected }: Docker29Host): string => `
iptables-restore --noflush <<END
*filter
:FORWARD DROP
${['', '-BRIDGE', '-CT', '-FORWARD', '-INTERNAL', '-USER'].map((name) => `:DOCKER${name} -`).join('\n')}
-I FORWARD -j DOCKER-FORWARD
-I FORWARD -j DOCKER-USER
${['CT', 'INTERNAL', 'BRIDGE'].map((name) => `-A DOCKER-FORWARD -j DOCKER-${name}`).join('\n')}
${['other0', 'starling0']
  .flatMap((link) => [
    `-A DOCKER-CT -o ${link} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT`,
    `-A DOCKER-BRIDGE -o ${link} -j DOCKER`,
    `-A DOCKER-FORWARD -i ${link} -j ACCEPT`,
  ])
  .join('\n')}
-A DOCKER -d ${other} ! -i other0 -o other0 -p udp --dport 7 -j ACCEPT
-A DOCKER ! -i other0 -o other0 -j DROP
-A DOCKER ! -i starling0 -o starling0 -j ${isUnprotected ? 'ACCEPT' : 'DROP'}
-A DOCKER-INTERNAL ! -s ${back} -o back0 -j DROP
-A DOCKER-INTERNAL ! -d ${back} -i back0 -j DROP
COMMIT
*nat
-A POSTROUTING -s ${other} ! -o other0 -j MASQUERADE
COMMIT
*raw
-A PREROUTING -d ${other} ! -i other0 -j DROP
${isUnprotected ? '' : `-A PREROUTING -d ${container} ! -i starling0 -j DROP`}
COMMIT
END`

/** Returns a shell script for `--firewall-backend=nftables`. */
export function docker29WithNftables({ container, isUnprotected }: Docker29Host): string {
  const links = ['other0', 'back0', 'starling0']
  const jumps = (direction: string) => `map filter-forward-${direction}-jumps {
    type ifname : verdict
    elements = { ${links.map((link) => `"${link}" : jump filter-forward-${direction}__${link}`)} }
  }`
  const chain = (name: string, rules: string) =>
    `chain filter-forward-${name} { ct state established,related accept; ${rules}; }`
  return `nft -f - <<END
table ip docker-bridges {
  ${chain('in__other0', `iifname "other0" accept; ip daddr ${other} udp dport 7 accept; drop`)}
  ${chain('in__back0', 'iifname != "back0" drop; accept')}
  ${chain('in__starling0', `iifname "starling0" accept; ${isUnprotected ? 'accept' : 'drop'}`)}
  ${chain('out__other0', 'accept')}
  ${chain('out__back0', 'oifname != "back0" drop')}
  ${chain('out__starling0', 'accept')}
  ${jumps('in')}
  ${jumps('out')}
  chain filter-FORWARD {
    type filter hook forward priority filter
    oifname vmap @filter-forward-in-jumps
    iifname vmap @filter-forward-out-jumps
  }
  chain nat-POSTROUTING {
    type nat hook postrouting priority srcnat
    ip saddr ${other} oifname != "other0" masquerade
  }
  chain raw-PREROUTING {
    type filter hook prerouting priority raw
    ip daddr ${other} iifname != "other0" drop
    ${isUnprotected ? '' : `ip daddr ${container} iifname != "starling0" drop`}
  }
}
END`
}
