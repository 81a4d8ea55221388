/** Prevents daemons from starting while packages are installed, through policy-rc.d. */

import { readFileSync, rmSync, writeFileSync } from 'node:fs'

const policy = '/usr/sbin/policy-rc.d'
/** Identifies our file, so that the next run can remove the remains of a killed one. */
const ours =
  '#!/bin/sh\n# Of `npm run setup` in starling, for as long as it installs packages.\nexit 101\n'

/** Runs `install`. An existing policy stays and takes precedence. */
export async function withoutDaemons<T>(
  install: () => Promise<T>,
  print: (line: string) => void,
): Promise<T> {
  if (!placed()) {
    print(`${policy} of this machine decides what starts.`)
    return install()
  }
  const remove = (): void => rmSync(policy, { force: true })
  // Also if the process ends without running its promises.
  process.on('exit', remove)
  try {
    return await install()
  } finally {
    remove()
    process.off('exit', remove)
  }
}

function placed(): boolean {
  try {
    writeFileSync(policy, ours, { flag: 'wx', mode: 0o755 })
    return true
  } catch (error) {
    if (!(error instanceof Error && 'code' in error && error.code === 'EEXIST')) throw error
    return readFileSync(policy, 'utf8') === ours
  }
}
