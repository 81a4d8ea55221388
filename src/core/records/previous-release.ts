/**
 * The oldest version with which this one shares a cluster, and what that version needs on the wire. When the oldest
 * supported version becomes 0.6.0, in release 0.7.0, everything below `isUnsupportedVersion` goes.
 */

const oldestSupported = { major: 0, minor: 5 }

export const oldestSupportedVersion = `${oldestSupported.major}.${oldestSupported.minor}.0`

export function isUnsupportedVersion(software: string): boolean {
  const [, major, minor] = /^(\d+)\.(\d+)\./.exec(software) ?? []
  return (Number(major) - oldestSupported.major || Number(minor) - oldestSupported.minor) < 0
}

/**
 * A record names these lists even while they are empty. 0.5.0 warns of a peer without the first, and refuses Compose's
 * tiers beside a peer without the second.
 */
export const listsExpectedWhenEmpty: readonly string[] = ['services', 'compose']
