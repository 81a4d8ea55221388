/**
 * Makes text from other machines safe to print. It cannot move the cursor, change colours, break lines or reverse the
 * direction of text.
 */
export const toPrintable = (text: string): string =>
  text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, '?')
