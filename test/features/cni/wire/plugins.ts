/** Provides CNI plugins for tests of the installation. */

import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { compileNative } from '../../../../packaging/native.ts'

const projectRoot = join(import.meta.dirname, '../../../..')

/** Builds the native plugin unless it is already built. The output is kept for other tests. */
export async function ensureNativePluginBuilt(): Promise<void> {
  const built = join(projectRoot, 'dist/native')
  if (!existsSync(built)) await compileNative(projectRoot, built)
}

/** Writes a plugin that only answers VERSION. */
export function writeFakePlugin(
  directory: string,
  name: string,
  supportedVersions: readonly string[],
): void {
  const answer = JSON.stringify({ cniVersion: '1.0.0', supportedVersions })
  const about = `CNI ${name} plugin v1.9.1`
  const script = `#!/bin/sh\n[ "$CNI_COMMAND" = VERSION ] && echo '${answer}' || echo '${about}' >&2\n`
  writeFileSync(join(directory, name), script, { mode: 0o755 })
}
