/** Compares strings by code unit, so that the order is the same on every host. */

export const compareStrings = (a: string, b: string): number => Number(a > b) - Number(a < b)
