/** Takes secrets out of this process's command line, which every user of the host can read. */

/** Matches invitations, rotations and join tokens, and the digits of a cluster key. */
const secretPattern = /starling-(invitation|key|token):.*|\b[0-9a-f]{64}\b/gis

export function hideSecretArguments(args: readonly string[]): void {
  const shown = args.map((arg) => arg.replace(secretPattern, '***'))
  if (shown.some((arg, at) => arg !== args[at])) process.title = ['starling', ...shown].join(' ')
}
