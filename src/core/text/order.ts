/** Orders texts by their code units, and so alike on every host. */

export const compareTexts = (a: string, b: string): number => Number(a > b) - Number(a < b)
