/** Splits a stream of text into lines. */

/**
 * Yields each complete line. To bound memory, at most `lengthMax` characters of an unfinished line are kept between
 * chunks. A final line without a newline is dropped.
 */
export async function* splitLines(
  chunks: AsyncIterable<string>,
  lengthMax?: number,
): AsyncGenerator<string> {
  let rest = ''
  for await (const chunk of chunks) {
    const lines = `${rest}${chunk}`.split('\n')
    rest = lines.pop()?.slice(0, lengthMax) ?? ''
    yield* lines
  }
}
