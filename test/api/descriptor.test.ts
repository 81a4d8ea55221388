/**
 * Checks the files that are generated from .proto files. To update them, run:
 * node --test --test-update-snapshots test/api/descriptor.test.ts
 */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import test from 'node:test'
import protobuf from 'protobufjs'
import descriptors from 'protobufjs/ext/descriptor/index.js'
import { joinedProto } from '../../packaging/proto.ts'
import { parseProto } from '../../src/api/read-proto.ts'
import { mergeProtoFiles } from '../../src/api/reflection.ts'
import { mergeProtoDescriptors, type ProtoFile } from '../../src/api/service.ts'
import { loadFeatureProtos } from '../../src/cli/feature.ts'
import { features } from '../../src/features/features.ts'
import baseFiles from '../../src/wire/proto/files.json' with { type: 'json' }
import { projectRoot } from '../project-root.ts'
import { generateMessageTypes } from './message-types.ts'
import { reflectionProto } from './reflection-proto.ts'

const base = 'src/wire/proto'

for (const [folder, paths] of Map.groupBy(
  globSync('src/**/proto/*.proto', { cwd: projectRoot }).sort(),
  dirname,
)) {
  test(`the generated files in ${folder} equal its .proto files`, (t) => {
    const at = (name: string): string => join(projectRoot, folder, name)
    const texts = new Map(
      paths.map((path) => [basename(path), readFileSync(join(projectRoot, path), 'utf8')]),
    )
    const operator = texts.get('starling.proto')
    const isFeature = folder !== base
    if (operator)
      t.assert.fileSnapshot(
        generateMessageTypes(at('starling.proto'), { isFeature }),
        at('starling.ts'),
        {
          serializers: [String],
        },
      )
    if (!isFeature) texts.set('reflection_v1alpha.proto', reflectionProto('v1alpha'))
    t.assert.fileSnapshot(compiled(texts), at('files.json'), {
      serializers: [(files) => JSON.stringify(files, null, 2)],
    })
  })
}

test('the parts that the agent joins equal the starling.proto that it ships', async () => {
  const text = joinedProto(projectRoot)
  const parts = await loadFeatureProtos(features)
  assert.deepEqual(mergeProtoDescriptors(parts), parseProto(text))

  const own = baseFiles.filter(({ name }) => name === 'starling.proto')
  const reflected = mergeProtoFiles([...own, ...parts.flatMap(({ files }) => files)])
  const shipped = mergeProtoFiles(compiled(new Map([['starling.proto', text]])))
  assert.deepEqual(decoded(reflected), decoded(shipped))
})

/** Runs protoc on texts by their file names. Includes the files that they import. */
function compiled(texts: ReadonlyMap<string, string>): ProtoFile[] {
  const directory = mkdtempSync(join(tmpdir(), 'starling-protoc-'))
  try {
    for (const [name, text] of texts) writeFileSync(join(directory, name), text)
    const words = ['-I', '.', '--include_imports', '--descriptor_set_out=set', ...texts.keys()]
    execFileSync('protoc', words, { cwd: directory })
    const reader = protobuf.Reader.create(readFileSync(join(directory, 'set')))
    const files: ProtoFile[] = []
    while (reader.pos < reader.len) {
      const bytes = Buffer.from(reader.skip(1).bytes())
      const { name, package: within, dependency: imports = [] } = decoded(bytes)
      files.push({ name, package: within, imports, bytes: bytes.toString('base64') })
    }
    return files
  } finally {
    rmSync(directory, { recursive: true })
  }
}

/** Sorts all lists, because the order of messages, fields and calls means nothing. */
const decoded = (bytes: Buffer): { name: string; package: string; dependency?: string[] } =>
  JSON.parse(JSON.stringify(descriptors.FileDescriptorProto.decode(bytes)), (_, value) =>
    Array.isArray(value)
      ? value.toSorted((a, b) => Number(a.name > b.name) - Number(a.name < b.name))
      : value,
  )
