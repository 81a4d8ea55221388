/** Explains which modules a kernel lacks, and how to get them. */

export interface MissingModules {
  /**
   * The kernel release, as `uname -r` prints it. Its suffix reveals the host's distribution, even when the agent runs
   * in a container.
   */
  readonly release: string
  readonly modules: readonly string[]
}

/** Formats the error message for missing kernel modules. `parseMissingModules` depends on this format. */
export const formatMissingModules = ({ release, modules }: MissingModules): string =>
  `Linux ${release} lacks the ${modules.length > 1 ? 'modules' : 'module'} ${modules.join(', ').replace(/, (?=[^,]+$)/, ' and ')}`

export function parseMissingModules(text: string): MissingModules | undefined {
  const [, release, names] =
    /Linux (\S+) lacks the modules? (\w+(?:(?:, \w+)* (?:and|or) \w+)?)/.exec(text) ?? []
  return release && names ? { release, modules: names.split(/, | and | or /) } : undefined
}

/**
 * Returns advice for missing kernel modules. The agent cannot tell why a module fails to load, so the advice is to run
 * modprobe, which prints the reason.
 */
export const missingModulesAdvice = ({ release, modules }: MissingModules): string =>
  `on the host, run modprobe -a ${modules.join(' ')}; if that fails, reboot after a kernel upgrade, or ${moduleInstallAdvice(release)}`

/**
 * If `error` is about missing kernel modules, returns advice on getting them. `consequence` says what does not work
 * until then.
 */
export function adviceIfModulesMissing(error: string, consequence?: string): string | undefined {
  const missing = parseMissingModules(error)
  return (
    missing &&
    `${missingModulesAdvice(missing)}${consequence ? `; until then, ${consequence}` : ''}`
  )
}

export function moduleInstallAdvice(release: string): string {
  if (/\.(el|fc)\d/.test(release)) return `run dnf install kernel-modules-extra-${release}`
  // Debian and Raspberry Pi OS ship all modules in the kernel package, so suggest reinstalling that package.
  if (/-(amd64|arm64)$|-rpi-/.test(release))
    return `run apt-get install --reinstall linux-image-${release}`
  if (/^\d+\.\d+\.0-\d+-[a-z]/.test(release))
    return `run apt-get install linux-modules-extra-${release}`
  return "install your distribution's package with this kernel's modules"
}

/** What stops working if each component's kernel module is missing. */
export const consequencesOfMissingModules = {
  bridge: 'containers have no network',
  masquerade: 'containers do not reach the outside',
  opening: "the host's firewall may drop containers' packets",
  tunnel: 'hosts behind routers are out of reach',
  encryption: 'hosts that encrypt are out of reach',
} as const

/** The modules that every NAT table needs, in addition to `nft_masq` or `nft_nat`. */
export const natModules = ['nf_tables', 'nf_conntrack', 'nft_chain_nat'] as const
