/** The error message shown when `nft` crashes while reading sets that a newer version of `nft` created. */

export const nftCrashMessage = {
  cause:
    'nft crashes, as versions before 1.1.2 do once a later one has made a set or map, for example in a container',
  fix: "upgrade the host's nftables, run the agent from starling's image, or delete that set or rule with the nft that made it",
} as const

export const adviceIfNftCrashed = (error: string): string | undefined =>
  error.includes(nftCrashMessage.cause) ? nftCrashMessage.fix : undefined
