/** Starts containers after `npm run setup`. cgroup-v2.test.ts runs this in an emulated job's container. */

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { blocksNestedContainers } from '../../../setup/cgroup-nesting.ts'
import { memoryCgroupOf, readThrottleCount } from '../../../simulations/chaos/faults/cgroup.ts'
import { createImageFromPrograms } from '../../../simulations/chaos/image.ts'
import { Dockerd } from '../../../simulations/lab/dockerd.ts'
import { run } from '../../../simulations/lab/programs.ts'
import { MinimalDebianRootfs } from '../../deploy/bare-debian.ts'
import { BootedSystem } from '../../deploy/booted.ts'
import { until, withLab } from '../../e2e/lab.ts'

const top = '/sys/fs/cgroup'
const setup = [process.execPath, join(import.meta.dirname, '../../../setup/setup.ts')]

test("a job's container cannot pass controllers on until the setup, which may run twice", async () => {
  assert.ok(blocksNestedContainers())
  await assert.rejects(writeFile(join(top, 'cgroup.subtree_control'), '+memory'), /EBUSY/)
  await run(setup)
  await run(setup)
  assert.ok(!blocksNestedContainers())
})

test('Docker runs a container with the limits that chaos sets, and leaves no cgroup', async () => {
  const dockerd = await Dockerd.startIsolated('nested')
  const { docker } = dockerd
  try {
    const root = join(tmpdir(), 'nested-image')
    await createImageFromPrograms(docker, 'busybox', { root, programs: ['busybox'] })
    const fill = (size: string) => `busybox dd if=/dev/zero of=/dev/null bs=${size}`.split(' ')
    const flags = ['--detach', '--name=limited', '--network=none', '--cpus=0.05']
    await docker.run('run', ...flags, 'busybox', ...fill('16M'))
    const pid = Number(await docker.inspect('limited', '{{.State.Pid}}'))
    await until('it is throttled', async () => (await readThrottleCount(pid)) > 0)
    // Its memory grows until it has filled its buffer, and only then does it write that much.
    await until('it has written a block', async () => {
      const written = /^wchar: (\d+)$/m.exec(await readFile(`/proc/${pid}/io`, 'utf8'))?.[1]
      return Number(written) >= 16 << 20
    })
    const memory = await memoryCgroupOf(pid)
    await memory.limitToCurrentUse(async (bytes) => {
      await docker.run('update', `--memory=${bytes}`, `--memory-swap=${bytes}`, 'limited')
      return true
    })
    assert.equal(await docker.inspect('limited', '{{.State.Running}}'), 'true')
    const hits = await memory.readLimitHits()
    assert.ok(Number.isFinite(hits))
    await assert.rejects(docker.run('exec', 'limited', ...fill('32M'), 'count=1'))
    assert.ok((await memory.readLimitHits()) > hits)
  } finally {
    await dockerd.remove()
  }
  assert.ok(!existsSync(join(top, dockerd.location.namespace)))
})

test("a booted host's systemd gets the controllers", () =>
  withLab('nested-boot', async (lab) => {
    const host = await lab.addHost()
    const debian = await MinimalDebianRootfs.make(join(host.directory, 'root'), ['systemd'])
    const system = await BootedSystem.boot(host, debian)
    try {
      await system.run('systemd-run', '--unit=limited', '-p', 'MemoryMax=16M', 'sleep', 'inf')
      const limit = await system.run('cat', `${top}/system.slice/limited.service/memory.max`)
      assert.equal(limit.stdout, `${16 << 20}\n`, limit.stderr)
    } finally {
      await system.remove()
    }
  }))
