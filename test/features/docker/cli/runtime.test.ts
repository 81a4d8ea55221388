/** Tests how `starling up` and `starling status` cope with a Docker that they cannot use. */

import assert from 'node:assert/strict'
import { mkdtemp, rm, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { runtime } from '../../../../src/features/docker/cli/runtime.ts'
import type { ProblemInfo } from '../../../../src/wire/proto/starling.ts'
import { startFakeDockerEngine } from '../../../cli/fake-engine.ts'
import { loadTestConfig } from '../../../config/config-from-flags.ts'

test('up leaves a rootless Docker alone, and says why', async (t) => {
  const engine = await startFakeDockerEngine()
  const empty = await mkdtemp(join(tmpdir(), 'starling-user-'))
  t.after(() => Promise.all([engine.stop(), rm(empty, { recursive: true })]))
  const socket = engine.host.slice('unix://'.length)
  const config = {
    ...loadTestConfig(),
    dockerPlugin: '/run/starling.sock',
    dockerSocket: undefined,
  }
  const find = async (DOCKER_HOST: string, XDG_RUNTIME_DIR: string) => {
    Object.assign(process.env, { DOCKER_HOST, XDG_RUNTIME_DIR })
    return JSON.stringify(await runtime.planSetup(config))
  }
  const refusal = /"skipped":"rootless Docker cannot be connected/

  assert.match(await find(`unix://${empty}/docker.sock`, dirname(socket)), refusal, 'by its socket')
  engine.queuedResponses.set('/info', [[200, { SecurityOptions: ['name=rootless'] }]])
  assert.match(await find(engine.host, empty), refusal, 'by its answer')

  await symlink(socket, join(empty, 'docker.sock'))
  assert.doesNotMatch(
    await find(`unix://${empty}/none`, empty),
    refusal,
    "podman's link is no Docker",
  )
})

test("status shows a network's id if DOCKER_HOST is not a unix socket", async () => {
  process.env.DOCKER_HOST = 'tcp://127.0.0.1:1'
  const problem = { message: 'in the way', mend: 'docker network rm 0123abcd' } as ProblemInfo
  assert.deepEqual(await runtime.annotateProblem?.(problem), {
    message: 'in the way (Docker network 0123abcd)',
    mend: 'docker network rm 0123abcd',
  })
})
