/** Explains which modules a kernel lacks, and how to get them. */

export interface Lack {
  /** As `uname -r` prints it. It names the distribution too, and is the host's even in a container. */
  readonly release: string
  readonly modules: readonly string[]
}

/** Adapters give this as their error, and `lackIn` finds it again in a problem. */
export const lackText = ({ release, modules }: Lack): string =>
  `Linux ${release} lacks the ${modules.length > 1 ? 'modules' : 'module'} ${modules.join(', ').replace(/, (?=[^,]+$)/, ' and ')}`

export function lackIn(text: string): Lack | undefined {
  const [, release, names] =
    /Linux (\S+) lacks the modules? (\w+(?:(?:, \w+)* (?:and|or) \w+)?)/.exec(text) ?? []
  return release && names ? { release, modules: names.split(/, | and | or /) } : undefined
}

/** The kernel loads modules on demand. The agent sees neither their files nor the reason, which modprobe prints. */
export const lackFix = ({ release, modules }: Lack): string =>
  `on the host, run modprobe -a ${modules.join(' ')}; if that fails, reboot after a kernel upgrade, or ${installModules(release)}`

/** Returns the fix if `error` names missing modules. `loss` names what does not work without them. */
export function moduleFix(error: string, loss?: string): string | undefined {
  const lack = lackIn(error)
  return lack && `${lackFix(lack)}${loss ? `; until then, ${loss}` : ''}`
}

export function installModules(release: string): string {
  if (/\.(el|fc)\d/.test(release)) return `run dnf install kernel-modules-extra-${release}`
  // Debian and Raspberry Pi OS have all modules in the kernel's own package.
  if (/-(amd64|arm64)$|-rpi-/.test(release))
    return `run apt-get install --reinstall linux-image-${release}`
  if (/^\d+\.\d+\.0-\d+-[a-z]/.test(release))
    return `run apt-get install linux-modules-extra-${release}`
  return "install your distribution's package with this kernel's modules"
}

/** The consequence of a missing module, for each part of the base. */
export const losses = {
  bridge: 'containers have no network',
  masquerade: 'containers do not reach the outside',
  opening: "the host's firewall may drop containers' packets",
  tunnel: 'hosts behind routers are out of reach',
  encryption: 'hosts that encrypt are out of reach',
} as const
