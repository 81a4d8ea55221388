/** Finds the key's history of 0.3.0, which lies beside a symbolic link to the key file, and not beside its target. */

/** The agent may not write the key's files, so the history stays there until the key is next changed. */
export const historyBesideLinkOf = (keyFile: string): string => `${keyFile}.changes`
