/** Tests which dockerd `starling compose` talks to. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findDockerEndpoint } from '../../../../src/features/compose/cli/host.ts'
import { directoryWithUnreadable } from '../../../unreadable-files.ts'

test('a configuration that cannot be read may name another context', async (t) => {
  t.mock.property(process, 'env', { DOCKER_CONFIG: directoryWithUnreadable(t, 'config.json') })
  await assert.rejects(findDockerEndpoint(), { code: 'unreadable' })
})
