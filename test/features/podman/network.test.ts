/** Tests `starling podman network` against a script that fails as podman does with netavark 2. */

import assert from 'node:assert/strict'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { startFakeAgent } from '../../cli/fake-agent.ts'
import { runCliProcess } from '../../cli/run.ts'

const podman = `#!/bin/sh
case "$1 $2" in
  'network ls') echo '[]' ;;
  'network create') echo 'Error: plugin for driver "starling" not found in plugin directories' >&2; exit 125 ;;
  *) echo netavark ;;
esac
`

test('names the setting if netavark 2 does not find the plugin', async (t) => {
  const agent = await startFakeAgent()
  const directory = await mkdtemp(join(tmpdir(), 'starling-podman-'))
  t.after(() => Promise.all([agent.stop(), rm(directory, { recursive: true })]))
  await writeFile(join(directory, 'podman'), podman, { mode: 0o755 })
  const { code, err } = await runCliProcess(
    ['podman', 'network', 'pods', '--plugin-dir', directory],
    {
      STARLING_SOCKET: agent.socket,
      PATH: `${directory}:${process.env.PATH}`,
    },
  )
  assert.equal(code, 1)
  assert.match(err, /podman does not find the plugin in .* netavark_plugin_dirs/)
})
