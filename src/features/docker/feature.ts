/** Assigns addresses to Docker containers by acting as Docker's IPAM driver. */

import { assignSettingsToGroup, defineScalarSetting } from '../../config/field.ts'
import { absolutePathParser, makeParseError, type SettingParser } from '../../config/parsers.ts'
import { defineFeature } from '../feature.ts'
import { dockerMessages } from './codes.ts'

/** Accepts a path that ends in .sock, which Docker requires of plugin sockets. `none` becomes undefined. */
const socketOrNone =
  (suggestedPath: string): SettingParser<string | undefined> =>
  (written) => {
    if (written.toLowerCase() === 'none') return { value: undefined }
    const path = absolutePathParser(107)(written)
    if ('fix' in path || /[^/]\.sock$/.test(path.value)) return path
    return makeParseError('does not end in .sock', `write ${suggestedPath}`)
  }

const settings = assignSettingsToGroup('Process', {
  dockerPlugin: defineScalarSetting(socketOrNone('/run/docker/plugins/starling.sock'), {
    value: 'path',
    default: ['none'],
    about: 'Socket where Docker asks for addresses. Its file name is the name of the IPAM driver.',
    tradeOffs: 'Docker finds `/run/docker/plugins/starling.sock` by itself.',
    bounds: 'absolute path of at most 107 bytes that ends in .sock, or `none`',
    valueForNewHost: '/run/docker/plugins/starling.sock',
    isResourceLocation: true,
  }),
  dockerSocket: defineScalarSetting(socketOrNone('/run/docker.sock'), {
    value: 'path',
    default: ['/run/docker.sock'],
    about: "Socket of Docker's API, where the agent reads the names and the state of containers.",
    bounds: 'as dockerPlugin',
    isResourceLocation: true,
  }),
})

export type DockerSettings = typeof settings

export const dockerFeature = defineFeature({
  title: 'Docker',
  settings,
  validateSettings(parsed, refuse) {
    if (parsed.dockerPlugin !== undefined && parsed.dockerPlugin === parsed.socket) {
      refuse(
        'dockerPlugin',
        `dockerPlugin is ${parsed.socket}, the socket of the operator API`,
        'write /run/docker/plugins/starling.sock or another path',
      )
    }
  },
  codes: dockerMessages,
  isEnabled: ({ dockerPlugin }) => dockerPlugin !== undefined,
  agent: () => import('./agent.ts'),
  commands: () => import('./cli/commands.ts'),
  runtime: () => import('./cli/runtime.ts'),
  checks: () => import('./cli/checks.ts'),
})
