/** The names of the sysctls that switch forwarding on, by address family. */

export const forwardingSysctls = {
  4: 'net.ipv4.ip_forward',
  6: 'net.ipv6.conf.all.forwarding',
} as const
