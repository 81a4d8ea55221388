import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import protobuf from 'protobufjs'
import { messageTypes } from './message-types.ts'
import { reflectionProto } from './reflection-proto.ts'

const proto = new URL('../../src/wire/proto/', import.meta.url).pathname
const ours = ['starling', 'network', 'health', 'reflection']
const empty = 'google/protobuf/empty.proto'

// To update the snapshots, run: node --test --test-update-snapshots test/api/descriptor.test.ts
for (const name of ours) {
  test(`the agent's copy of ${name} equals its .proto`, (t) => {
    const { root, imports = [] } = protobuf.parse(readFileSync(`${proto}${name}.proto`, 'utf8'))
    if (imports.includes(empty)) root.addJSON(protobuf.common.get(empty)?.nested ?? {})
    t.assert.fileSnapshot(root.toJSON(), `${proto}${name}.json`, {
      serializers: [(value) => JSON.stringify(value, null, 2)],
    })
  })
}

test('the types of its messages equal those in starling.proto', (t) => {
  t.assert.fileSnapshot(messageTypes(`${proto}starling.proto`), `${proto}starling.ts`, {
    serializers: [String],
  })
})

test('reflection describes the services as protoc does', (t) => {
  const files = [...ours, 'reflection_v1alpha'].map((name) => `${name}.proto`)
  const directory = mkdtempSync(join(tmpdir(), 'starling-protoc-'))
  try {
    const out = join(directory, 'set')
    writeFileSync(join(directory, 'reflection_v1alpha.proto'), reflectionProto('v1alpha'))
    const words = ['-I', proto, '-I', directory, '--include_imports', `--descriptor_set_out=${out}`]
    execFileSync('protoc', [...words, ...files])
    t.assert.fileSnapshot(filesOf(readFileSync(out)), `${proto}files.json`, {
      serializers: [(value) => JSON.stringify(value, null, 2)],
    })
  } finally {
    rmSync(directory, { recursive: true })
  }
})

/** Returns the bytes of each file in a FileDescriptorSet, by name. */
function filesOf(set: Uint8Array): Record<string, string> {
  const reader = protobuf.Reader.create(set)
  const found: [string, string][] = []
  while (reader.pos < reader.len) {
    reader.uint32()
    const file = Buffer.from(reader.bytes())
    const inner = protobuf.Reader.create(file)
    // The first field of a file is its name.
    inner.uint32()
    found.push([inner.string(), file.toString('base64')])
  }
  return Object.fromEntries(found)
}
