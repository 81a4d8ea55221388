/** Locates the host's files for an agent in the container that `starling up` makes. */

export const hostRootEnvVarName = 'STARLING_HOST_ROOT'

/** Where the container has the host's /etc, /run and /proc/sys/net. Empty anywhere else. */
export const hostRoot: string = process.env[hostRootEnvVarName] ?? ''

export const hostPath = (path: string): string => hostRoot + path
