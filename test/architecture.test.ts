/** Checks that imports only go in the directions that the architecture allows. */

import assert from 'node:assert/strict'
import { globSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, describe, it } from 'node:test'
import { checkImportRules } from './architecture.ts'

const project = join(import.meta.dirname, '..')
const folders = ['src', 'simulations', 'test/features']

describe('the architecture', () => {
  it('is followed by every file: no import crosses a border or closes a cycle', async () => {
    const { files, violations } = await checkImportRules(project, folders)
    // If dependency-cruiser does not know the compiler's version, it sees no files and finds no violation.
    const onDisk = globSync(
      folders.map((folder) => `${folder}/**/*.{ts,tsx}`),
      { cwd: project },
    )
    assert.deepEqual(
      onDisk.filter((file) => !files.includes(file)),
      [],
      'files that were not looked at',
    )
    assert.deepEqual(violations, [])
  })
})

describe('the rules of the architecture', () => {
  const base = mkdtempSync(join(tmpdir(), 'starling-architecture-'))
  after(() => rmSync(base, { recursive: true }))

  /** Creates a project of files that import one another, and returns its violations. */
  async function violationsOf(name: string, sources: Record<string, string>): Promise<string> {
    for (const [path, source] of Object.entries(sources)) {
      const file = join(base, name, path)
      mkdirSync(dirname(file), { recursive: true })
      writeFileSync(file, source)
    }
    const { violations } = await checkImportRules(join(base, name), folders)
    return violations.join('\n')
  }

  const empty = {
    'src/empty.ts': 'export {}\n',
    'simulations/empty.ts': 'export {}\n',
    'test/features/empty.ts': 'export {}\n',
  }

  it("find a core that reads the platform's clock", async () => {
    const found = await violationsOf('builtin', {
      ...empty,
      'src/core/clock.ts': `import { hrtime } from 'node:process'\nexport const now = hrtime\n`,
    })
    assert.match(found, /src\/core\/\(\?!ip\/\) is closed: src\/core\/clock.ts -> process/)
  })

  it('find a core that uses an adapter, even if only its types', async () => {
    const found = await violationsOf('types', {
      ...empty,
      'src/core/agent.ts': `import type { Socket } from '../adapters/netlink/socket.ts'\nexport type S = Socket\n`,
      'src/adapters/netlink/socket.ts': 'export interface Socket { fd: number }\n',
    })
    assert.match(found, /is closed: src\/core\/agent.ts -> src\/adapters\/netlink\/socket.ts/)
  })

  it('find an adapter that uses another one', async () => {
    const found = await violationsOf('adapters', {
      ...empty,
      'src/adapters/web/server.ts': `export * from '../store/store.ts'\n`,
      'src/adapters/store/store.ts': 'export const store = 1\n',
    })
    assert.match(found, /has a border: src\/adapters\/web\/server.ts -> src\/adapters\/store/)
  })

  it('find a floor of the core that uses a higher one', async () => {
    const found = await violationsOf('floors', {
      ...empty,
      'src/core/records/a.ts': `export * from '../gossip/b.ts'\n`,
      'src/core/gossip/b.ts': `export * from '../claims/c.ts'\n`,
      'src/core/claims/c.ts': 'export const c = 1\n',
    })
    assert.match(found, /^[^\n]* is closed: src\/core\/records\/a.ts -> src\/core\/gossip\/b.ts$/)
  })

  it('find a base that uses a feature, and a feature that uses another', async () => {
    const found = await violationsOf('features', {
      ...empty,
      'src/daemon/daemon.ts': `export * from '../features/cni/call.ts'\n`,
      'src/features/docker/driver.ts': `export * from '../cni/call.ts'\n`,
      'src/features/podman/networks.ts': `export * from '../cni/call.ts'\n`,
      'src/features/cni/call.ts': 'export const call = 1\n',
    })
    assert.match(found, /has a border: src\/daemon\/daemon.ts -> src\/features\/cni/)
    assert.match(found, /has a border: src\/features\/docker\/driver.ts -> src\/features\/cni/)
    assert.doesNotMatch(found, /podman\/networks/)
  })

  it("find a feature's test that would not compile without another feature", async () => {
    const found = await violationsOf('tests', {
      ...empty,
      'src/features/cni/call.ts': 'export const call = 1\n',
      'test/features/cni+docker/both.ts': `export * from '../../../src/features/cni/call.ts'\n`,
      'test/features/podman/allowed.ts': `export * from '../../../src/features/cni/call.ts'\n`,
      'test/features/docker/direct.ts': `export * from '../../../src/features/cni/call.ts'\n`,
      'test/features/docker/shared.ts': `export * from '../cni+docker/both.ts'\n`,
    })
    assert.deepEqual(found.match(/(?<=another feature: test\/features\/)\S+/g)?.sort(), [
      'docker/direct.ts',
      'docker/shared.ts',
    ])
  })

  it("find a feature's core that does I/O", async () => {
    const found = await violationsOf('impure', {
      ...empty,
      'src/features/names/core/names.ts': `export { readFileSync } from 'node:fs'\n`,
    })
    assert.match(found, /is closed: src\/features\/names\/core\/names.ts -> fs/)
  })

  it('find a command line that reaches libp2p indirectly', async () => {
    const found = await violationsOf('detour', {
      ...empty,
      'src/cli/cli.ts': `export * from '../config/config.ts'\n`,
      'src/config/config.ts': `export * from '../adapters/libp2p/node.ts'\n`,
      'src/adapters/libp2p/node.ts': 'export const node = 1\n',
    })
    assert.match(found, /out of reach of .*: src\/cli\/cli.ts -> src\/adapters\/libp2p/)
  })

  it('find a simulator that reaches an adapter indirectly', async () => {
    const found = await violationsOf('simulator', {
      ...empty,
      'simulations/sim/world.ts': `export * from '../../src/runtime/loop.ts'\n`,
      'src/runtime/loop.ts': `export * from '../adapters/store/store.ts'\n`,
      'src/adapters/store/store.ts': 'export const store = 1\n',
    })
    assert.match(found, /out of reach of .*: simulations\/sim\/world.ts -> src\/adapters\/store/)
    assert.match(found, /is closed: src\/runtime\/loop.ts -> src\/adapters\/store/)
  })

  it('find a circle across top folders, even through different files and only of types', async () => {
    const found = await violationsOf('layers', {
      ...empty,
      'src/cli/a.ts': `export type { B } from '../daemon/b.ts'\n`,
      'src/daemon/b.ts': 'export type B = 1\n',
      'src/daemon/c.ts': `export * from '../cli/d.ts'\nexport * from '../features/features.ts'\n`,
      'src/cli/d.ts': 'export const d = 1\n',
      'src/features/features.ts': 'export const features = []\n',
    })
    assert.match(found, /has a border: src\/cli\/a.ts -> src\/daemon\/b.ts/)
    assert.match(found, /only starling.ts knows the list: src\/daemon\/c.ts/)
    assert.doesNotMatch(found, /-> src\/cli\/d.ts/)
  })

  it('find two files that import each other', async () => {
    const found = await violationsOf('cycle', {
      ...empty,
      'src/core/a.ts': `import type { B } from './b.ts'\nexport type A = B\n`,
      'src/core/b.ts': `import type { A } from './a.ts'\nexport type B = A[]\n`,
    })
    assert.match(found, /no cycles: src\/core\/a.ts -> src\/core\/b.ts/)
  })
})
