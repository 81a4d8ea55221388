/**
 * Parses one call forwarded by the CNI plugin: its environment variables, and the network configuration that the
 * runtime passed on stdin.
 */

import { decodeText } from '../../../wire/files/text.ts'

export interface RawCniCall {
  readonly environment: ReadonlyMap<string, string>
  readonly config: string
}

/** The largest call that the plugin sends: 1 MiB of stdin plus 256 KiB of environment variables. */
export const cniCallBytesMax = 1_310_720

/**
 * Parses a call: `KEY=VALUE\0` for each environment variable, one more `\0`, and then the plugin's stdin. Returns
 * undefined if the format is wrong.
 */
export function parseRawCniCall(body: Uint8Array): RawCniCall | undefined {
  const environment = new Map<string, string>()
  const decoder = new TextDecoder()
  for (let from = 0; ; ) {
    const end = body.indexOf(0, from)
    if (end < 0) return undefined
    if (end === from) return { environment, config: decodeText(body.subarray(end + 1)) }
    const entry = decoder.decode(body.subarray(from, end))
    const equals = entry.indexOf('=')
    if (equals <= 0) return undefined
    const key = entry.slice(0, equals)
    // If a variable appears more than once, keep its first value, as getenv() does.
    if (!environment.has(key)) environment.set(key, entry.slice(equals + 1))
    from = end + 1
  }
}
