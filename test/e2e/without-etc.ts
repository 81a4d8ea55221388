/** Starts an agent that does not see this machine's /etc, which may say that it is a router. */

import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { executable, type LabHost } from '../../simulations/lab/host.ts'

export async function startAgentWithoutEtc(
  host: LabHost,
  options: readonly string[],
): Promise<void> {
  const script = `#!/bin/sh -e
    mkdir -p "$0.etc"; cp -a /etc/alternatives "$0.etc"; mount --bind "$0.etc" /etc
    exec '${executable}' "$@"`
  const program = join(host.directory, 'without-etc')
  await mkdir(host.directory, { recursive: true })
  await writeFile(program, script, { mode: 0o755 })
  await host.startAgent(options, program)
}
