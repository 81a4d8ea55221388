/** The encodings and line endings with which editors may save a text file. */

const utf16be = (text: string): Buffer => Buffer.from(text, 'utf16le').swap16()

export const textEncodings: readonly (readonly [string, (text: string) => Buffer])[] = [
  ['as it is', (text) => Buffer.from(text)],
  ['with a byte-order mark', (text) => Buffer.from(`\uFEFF${text}`)],
  ['in UTF-16 of Windows', (text) => Buffer.from(`\uFEFF${text}`, 'utf16le')],
  ['in UTF-16 of the other byte order', (text) => utf16be(`\uFEFF${text}`)],
  ['in UTF-16 without a mark', (text) => Buffer.from(text, 'utf16le')],
  ['in UTF-16 of the other byte order without a mark', utf16be],
  ['with line ends of Windows', (text) => Buffer.from(text.replaceAll('\n', '\r\n'))],
  ['with line ends of an old Mac', (text) => Buffer.from(text.replaceAll('\n', '\r'))],
]
