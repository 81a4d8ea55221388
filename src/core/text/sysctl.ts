/** Formats a path below /proc/sys as `sysctl` does: a dot in an interface name becomes a slash. */
export const sysctlName = (path: string): string =>
  path
    .split('/')
    .map((part) => part.replaceAll('.', '/'))
    .join('.')
