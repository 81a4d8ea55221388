/**
 * Makes text from other machines safe to print. The sanitized text cannot move the cursor, change colours, break lines
 * or reverse the writing direction.
 */
export const toPrintable = (text: string): string =>
  text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, '?')
