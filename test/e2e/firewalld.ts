/** Creates the rules of firewalld 1.3 for forwarded packets, as input for nft. */

/**
 * Returns firewalld's nftables table, as input for nft. `trusted` assigns an interface or source address to the
 * `trusted` zone. All other packets are in the `public` zone.
 */
export function firewalldTable(
  trusted: { readonly interface?: string; readonly source?: string } = {},
): string {
  const { interface: link, source } = trusted
  return `table inet firewalld {
    chain filter_PREROUTING {
      type filter hook prerouting priority filter + 10; policy accept;
      icmpv6 type { nd-router-advert, nd-neighbor-solicit } accept
      meta nfproto ipv6 fib saddr . mark . iif oif missing drop
    }
    chain filter_FWD_trusted_allow {
      ${link ? `oifname "${link}" accept` : ''}
      ${source ? `ip daddr ${source} accept` : ''}
    }
    chain filter_FWD_trusted {
      jump filter_FWD_trusted_allow
      accept
    }
    chain filter_FWD_public {
      reject with icmpx admin-prohibited
    }
    chain filter_FORWARD_ZONES {
      ${source ? `ip saddr ${source} goto filter_FWD_trusted` : ''}
      ${link ? `iifname "${link}" goto filter_FWD_trusted` : ''}
      goto filter_FWD_public
    }
    chain filter_FORWARD {
      type filter hook forward priority filter + 10; policy accept;
      ct state { established, related } accept
      ct status dnat accept
      iifname "lo" accept
      ct state invalid drop
      ip6 daddr { ::/96, ::ffff:0.0.0.0/96, 2002::/24 } reject with icmpv6 addr-unreachable
      jump filter_FORWARD_ZONES
      reject with icmpx admin-prohibited
    }
  }`
}
