/** Tests which network namespaces are found on a real kernel, and what is reported if they cannot be. */

import assert from 'node:assert/strict'
import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { hostContainerInspector } from '../../../src/adapters/host/container-inspector.ts'
import type {
  ContainerLivenessQuery,
  ContainerLivenessResult,
} from '../../../src/core/addresses/lease.ts'
import { parseAddress } from '../../../src/core/ip/address.ts'
import { rerunInNamespace } from '../netlink/in-namespace.ts'

const module = new URL('../../../src/adapters/host/container-inspector.ts', import.meta.url)
  .pathname

// The kernel gives the inode of an ended network namespace to the next one, which may belong to another test.
if (await rerunInNamespace(import.meta.url, '--pid')) describe('looking for containers', suite)

function suite(): void {
  let directory = ''
  let children: ChildProcess[] = []
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'starling-netns-'))
  })
  afterEach(async () => {
    for (const child of children) await end(child)
    children = []
    // This also unmounts everything below.
    run('umount', '--lazy', '--recursive', directory)
    rmSync(directory, { recursive: true })
  })
  beforeEach(() => run('mount', '--bind', directory, directory))

  /** Starts a process in its own network namespace, or in that of another process. */
  async function process(inside?: ChildProcess): Promise<ChildProcess> {
    const enter = inside ? ['nsenter', `--net=${pathOf(inside)}`] : ['unshare', '--net']
    const words = [...enter.slice(1), 'sh', '-c', 'echo ready; exec sleep 1000']
    const child = spawn(enter[0] ?? '', words, { stdio: ['ignore', 'pipe', 'inherit'] })
    children.push(child)
    await once(child.stdout, 'data')
    return child
  }

  /** Names the process's namespace, as `ip netns` does. */
  function nameFor(child: ChildProcess, name = 'c1'): string {
    const path = join(directory, name)
    writeFileSync(path, '')
    run('mount', '--bind', pathOf(child), path)
    return path
  }

  function removeName(path: string): void {
    run('umount', path)
    rmSync(path)
  }

  it('does not need a turn of a busy event loop for each name and process', async () => {
    const count = 60
    for (let index = 0; index < count; index += 1) nameFor(await process(), `other${index}`)
    const ended = await process()
    const query = questionOf(nameFor(ended))
    removeName(query.path)
    await end(ended)
    let turns = 0
    const busy = setInterval(() => {
      turns += 1
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50)
    })
    const { life } = await inspect(query).finally(() => clearInterval(busy))
    assert.equal(life, 'gone')
    assert.ok(turns < count / 2, `${turns} turns`)
  })

  describe('by name', () => {
    it('finds it, with and without a process in it', async () => {
      const child = await process()
      const query = questionOf(nameFor(child))
      const { life, by } = await inspect(query)
      assert.deepEqual([life, by !== ''], ['alive', true])
      await end(child)
      assert.deepEqual(await inspect(query), { address: query.address, life, by })
    })

    it('finds it under another name', async () => {
      const child = await process()
      const query = questionOf(nameFor(child))
      nameFor(child, 'c2')
      removeName(query.path)
      await end(child)
      assert.equal((await inspect(query)).life, 'elsewhere')
    })

    it('finds it through a process after its name is gone, and misses it once the process ends', async () => {
      const child = await process()
      const query = questionOf(nameFor(child))
      const { by } = await inspect(query)
      removeName(query.path)
      assert.equal((await inspect(query)).life, 'elsewhere')
      await end(child)
      assert.deepEqual(await inspect(query), { address: query.address, life: 'gone', by })
    })

    it('misses it if its name now belongs to another', async () => {
      const child = await process()
      const other = await process()
      const query = questionOf(nameFor(child))
      removeName(query.path)
      nameFor(other)
      await end(child)
      assert.equal((await inspect(query)).life, 'gone')
    })

    it('knows nothing if no namespace is mounted on the name, whoever owns it', async () => {
      const child = await process()
      const query = questionOf(nameFor(child))
      removeName(query.path)
      await end(child)
      writeFileSync(join(directory, 'other'), '')
      assert.equal((await inspect(query)).life, 'unknown')
      rmSync(join(directory, 'other'))
      assert.equal((await inspect(query)).life, 'gone')
    })

    it('knows nothing if the directory does not exist', async () => {
      const child = await process()
      const question = { ...questionOf(nameFor(child)), path: join(directory, 'none', 'c1') }
      assert.deepEqual(await inspect(question), {
        address: question.address,
        life: 'elsewhere',
        by: '',
      })
      removeName(join(directory, 'c1'))
      await end(child)
      assert.deepEqual(await inspect(question), {
        address: question.address,
        life: 'unknown',
        by: '',
      })
    })

    it('reports a directory that hides the former one under another name', async () => {
      const child = await process()
      const query = questionOf(nameFor(child))
      const { by } = await inspect(query)
      run('mount', '-t', 'tmpfs', 'tmpfs', directory)
      const hidden = await inspect(query)
      assert.equal(hidden.life, 'elsewhere', 'by its process')
      await end(child)
      const missed = await inspect(query)
      assert.notEqual(missed.by, by)
      run('umount', directory)
      assert.deepEqual(await inspect(query), { address: query.address, life: 'alive', by })
    })

    it('knows nothing if it cannot read the directory', async () => {
      const child = await process()
      const query = questionOf(nameFor(child))
      removeName(query.path)
      await end(child)
      run('chmod', '0', directory)
      assert.equal(inspectWithout('dac_override', 'dac_read_search', query).life, 'unknown')
      run('chmod', '700', directory)
      assert.equal(inspectWithout('dac_override', 'dac_read_search', query).life, 'gone')
    })
  })

  describe('by process', () => {
    it('finds it, and misses it after the process has ended', async () => {
      const child = await process()
      const query = questionOf(pathOf(child))
      const { life, by } = await inspect(query)
      assert.deepEqual([life, by !== ''], ['alive', true])
      await end(child)
      assert.deepEqual(await inspect(query), { address: query.address, life: 'gone', by })
    })

    it('finds it through another process inside', async () => {
      const child = await process()
      const query = questionOf(pathOf(child))
      await process(child)
      await end(child)
      assert.equal((await inspect(query)).life, 'elsewhere')
    })

    it('is not deceived by a process with the same pid in another namespace', async () => {
      const child = await process()
      const other = await process()
      const { inode } = questionOf(pathOf(child))
      const question = { ...questionOf(pathOf(other)), inode }
      assert.equal((await inspect(question)).life, 'elsewhere')
      await end(child)
      assert.equal((await inspect(question)).life, 'gone')
    })

    it('knows nothing if it cannot see processes', async () => {
      const child = await process()
      // One must remain that cannot be inspected.
      await process()
      const query = questionOf(pathOf(child))
      await end(child)
      assert.equal(inspectWithout('sys_ptrace', 'sys_admin', query).life, 'unknown')
    })

    it("knows nothing if other users' processes are hidden", async () => {
      const child = await process()
      // One must remain that cannot be inspected.
      await process()
      const query = questionOf(pathOf(child))
      await end(child)
      run('mount', '-t', 'proc', '-o', 'hidepid=2', 'proc', '/proc')
      try {
        assert.equal(inspectWithout('sys_ptrace', 'sys_admin', query).life, 'unknown')
      } finally {
        run('umount', '/proc')
      }
    })
  })
}

const run = (program: string, ...words: string[]): string =>
  execFileSync(program, words, { encoding: 'utf8' })

const pathOf = ({ pid }: ChildProcess): string => `/proc/${pid}/ns/net`

async function end(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return
  const exited = once(child, 'exit')
  child.kill('SIGKILL')
  await exited
}

const address = parseAddress('172.16.8.20')

function questionOf(path: string): ContainerLivenessQuery {
  assert.ok(address)
  const { dev, ino } = statSync(path)
  return { address, path, inode: `${dev}:${ino}` }
}

async function inspect(query: ContainerLivenessQuery): Promise<ContainerLivenessResult> {
  const [answer] = await hostContainerInspector.inspect([query])
  assert.ok(answer)
  return answer
}

/** Looks for containers from a process without these capabilities. */
function inspectWithout(
  first: string,
  second: string,
  query: ContainerLivenessQuery,
): ContainerLivenessResult {
  const { path, inode } = query
  const program = `import { hostContainerInspector } from ${JSON.stringify(module)}
    const asked = ${JSON.stringify([{ path, inode }])}
    console.log(JSON.stringify(await hostContainerInspector.inspect(asked)))`
  const node = [process.execPath, '--input-type=module', '--eval', program]
  const [answer] = JSON.parse(run('setpriv', `--bounding-set=-${first},-${second}`, ...node))
  return answer
}
