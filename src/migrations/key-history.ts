/** Finds the key's history of 0.3.0, which lies beside a symbolic link to the key file, and not beside its target. */

/** A history is read from there until the next change of the key moves it, because the agent may not write the key's files. */
export const historyBesideLinkOf = (keyFile: string): string => `${keyFile}.changes`
