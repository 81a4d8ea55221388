/** Defines the interface for closing the agent's listening sockets, and the error messages for a failure to listen. */

export interface ClosableListener {
  /** Finishes running requests within a short time, cancels the rest, and removes the socket. */
  close(): Promise<void>
}

/** Explains why listening on a port failed, and what to do. `flag` is the setting that holds the address. */
export function describeListenError(
  { code, message }: { readonly code?: string; readonly message: string },
  { host, port }: { readonly host: string; readonly port: number },
  flag: string,
): readonly [problem: string, fix: string] {
  const endpoint = host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
  return [
    `cannot listen on ${endpoint} (${code ?? message})`,
    code === 'EADDRINUSE'
      ? `stop the program that uses the port, or set ${flag} to another one`
      : `set ${flag} to an address of this host`,
  ]
}
