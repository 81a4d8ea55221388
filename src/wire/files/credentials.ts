/** Reads files with an operator's credentials. */

import { decodeLines, decodeText } from './text.ts'

/** Extracts the credential strings from a file that holds the output of `starling admin`, with or without `--json`. */
export function parseCredentialFileLines(bytes: Uint8Array): readonly string[] {
  const lines = decodeLines(bytes)
  if (!lines[0]?.startsWith('{')) return lines
  try {
    const { paper: credential, tokens = [] } = JSON.parse(decodeText(bytes)) as AdminJsonOutput
    const signed = [credential, ...tokens.map(({ token }) => token)]
    return signed.filter((each) => typeof each === 'string')
  } catch {
    // The file starts with `{`, but is not the JSON that `starling admin` prints. Return its raw lines, so that the
    // caller reports them as invalid credentials.
    return lines
  }
}

interface AdminJsonOutput {
  readonly paper?: unknown
  readonly tokens?: readonly { readonly token: unknown }[]
}
