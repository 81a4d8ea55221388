/** Decodes text that a person wrote, tolerating the quirks that editors, shells and container engines introduce. */

/**
 * Decodes UTF-8 or UTF-16, with or without a byte-order mark, and normalizes line endings to LF. Invalid bytes become
 * U+FFFD or NUL, so a comment in another encoding does no harm.
 */
export function decodeText(bytes: Uint8Array): string {
  const text = new TextDecoder(detectEncoding(bytes)).decode(bytes).replace(/\r\n?/g, '\n')
  // Strip byte-order marks from the start of every line. The text may consist of several concatenated files, each with
  // its own mark.
  return text.replace(/^\uFEFF/gm, '')
}

/** Returns the non-empty lines, trimmed and unquoted. The quotes may come from `jq` without `-r`. */
export const decodeLines = (bytes: Uint8Array): readonly string[] =>
  decodeText(bytes)
    .split('\n')
    .map(unquote)
    .filter((line) => line !== '')

/** Removes surrounding whitespace and one pair of quotes, which `docker run --env-file` leaves in values. */
export function unquote(text: string): string {
  const trimmed = text.trim()
  const [, , inner] = /^(["'])((?:(?!\1).)*)\1$/.exec(trimmed) ?? []
  return inner?.trim() ?? trimmed
}

/**
 * Cleans up variables from an `--env-file`: removes quotes, whitespace, and a byte-order mark before the first name.
 */
export const normalizeEnvironment = (
  env: Readonly<Record<string, string | undefined>>,
): Readonly<Record<string, string>> =>
  Object.fromEntries(Object.entries(env).map(([name, value = '']) => [name.trim(), unquote(value)]))

/**
 * Detects the encoding. Without a byte-order mark, a zero in the first two bytes means UTF-16. This works because
 * starling's files always start with an ASCII character, which has one zero byte in UTF-16.
 */
function detectEncoding([first, second]: Uint8Array): string {
  if (first === 0xff && second === 0xfe) return 'utf-16le'
  if (first === 0xfe && second === 0xff) return 'utf-16be'
  if (first && second === 0) return 'utf-16le'
  if (first === 0 && second) return 'utf-16be'
  return 'utf-8'
}
