/** Keeps the variables of a host's compose file complete, because Compose drops those that it does not list. */

import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { configFileEnvVarName, environmentVariableOf } from '../../src/config/names.ts'
import { settingsSchema } from '../all-features.ts'
import { assertGeneratedPageIsCurrent } from './generated.ts'

test('the compose file passes every setting on to the agent', () => {
  const file = new URL('../../deploy/docker/docker-compose.yml', import.meta.url)
  const [head] = readFileSync(file, 'utf8').split(/(?<=^ {4}environment:\n)/m)
  const variables = [configFileEnvVarName, ...settingsSchema.keys.map(environmentVariableOf)].sort()
  assertGeneratedPageIsCurrent(
    file,
    `${head}      RESOLVER_DIRECTORY: /run/starling/names\n${variables.map((name) => `      ${name}:\n`).join('')}`,
  )
})
