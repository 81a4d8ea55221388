/** Provides the .proto source for both versions of gRPC reflection, which differ only in their package name. */

import { readFileSync } from 'node:fs'

const file = new URL('../../src/wire/proto/reflection.proto', import.meta.url)

export const reflectionProto = (version: 'v1' | 'v1alpha'): string =>
  readFileSync(file, 'utf8').replace('reflection.v1;', `reflection.${version};`)
