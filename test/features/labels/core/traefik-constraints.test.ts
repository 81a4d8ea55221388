/** Tests how the keys of Traefik's constraints are found in its flags, variables and files. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { constrainedKeysIn } from '../../../../src/features/labels/core/traefik-constraints.ts'

const cases: [string, ReturnType<typeof constrainedKeysIn>][] = [
  ['--web.listen-address=:80', undefined],
  ['--providers.docker.exposedbydefault=false', []],
  ['--providers.docker.constraints=!Label(`a`,`1`) && LabelRegex(`b.c`, `.+`)', ['a', 'b.c']],
  ['TRAEFIK_PROVIDERS_DOCKER_CONSTRAINTS=!Label ( "zone", "internal")', ['zone']],
  ['[providers.docker]\nconstraints = "!Label(\\"zone\\", \\"internal\\")"', ['zone']],
  ['providers:\n  docker:\n    constraints: "!Label(\\x60zone\\x60, `internal`)"', 'unknown'],
]

for (const [text, keys] of cases)
  test(`the constraints in ${JSON.stringify(text)}`, () =>
    assert.deepEqual(constrainedKeysIn([text]), keys))
