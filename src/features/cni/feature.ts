/** Gives addresses to the containers of CNI runtimes. */

import { assignSettingsToGroup, defineOptionalSetting } from '../../config/field.ts'
import { absolutePathParser } from '../../config/parsers.ts'
import { defineFeature } from '../feature.ts'
import { cniMessages } from './codes.ts'

const settings = assignSettingsToGroup('Process', {
  cniConfDir: defineOptionalSetting(absolutePathParser(4_000), {
    value: 'directory',
    about:
      'Directory where CNI runtimes look for networks. Once it can serve containers, the agent writes 10-starling.conflist there, and the plugin beside `bridge`.',
    defaultText: 'none; `starling cni install` writes them',
    bounds: 'not with bridge none',
  }),
  cniBinDir: defineOptionalSetting(absolutePathParser(4_000), {
    value: 'directory',
    about: 'Directory of the CNI plugins, for cniConfDir.',
    defaultText: '/opt/cni/bin, /usr/lib/cni or /usr/libexec/cni: where `bridge` is',
    bounds: 'with cniConfDir only',
  }),
})

export type CniSettings = typeof settings

export const cniFeature = defineFeature({
  title: 'CNI',
  settings,
  validateSettings(parsed, refuse) {
    if (parsed.cniConfDir !== undefined && parsed.bridge === 'none') {
      refuse(
        'cniConfDir',
        'cniConfDir is set, and bridge is none',
        'name a bridge for the containers, or remove cniConfDir',
      )
    }
    if (parsed.cniBinDir !== undefined && parsed.cniConfDir === undefined) {
      refuse('cniBinDir', 'cniBinDir is set, and cniConfDir is not', 'set cniConfDir, or remove it')
    }
  },
  codes: cniMessages,
  agent: () => import('./agent.ts'),
  commands: () => import('./cli/commands.ts'),
  runtime: () => import('./cli/runtime.ts'),
  checks: () => import('./cli/checks.ts'),
})
