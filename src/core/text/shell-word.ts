/** Quotes a word of a command that the user may paste into a shell. */

export const quoteShellWord = (word: string): string =>
  /^[\w./=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
