/** Lets a reverse proxy or Prometheus find the labelled containers of all hosts, through a read-only part of Docker's API. */

import { assignSettingsToGroup, defineListSetting } from '../../config/field.ts'
import { makeParseError, type SettingParser } from '../../config/parsers.ts'
import { defineFeature } from '../feature.ts'
import { labelMessages } from './codes.ts'

/** Takes `traefik.` and `traefik.*` for `traefik`. */
const parseLabelPrefix: SettingParser<string> = (written) => {
  const value = written.replace(/[./]\*?$/, '').toLowerCase()
  return /^[a-z0-9][\w./-]{0,62}$/.test(value)
    ? { value }
    : makeParseError("is not the beginning of a label's key", 'write a prefix such as traefik')
}

const settings = assignSettingsToGroup('Host network', {
  shareLabels: defineListSetting(parseLabelPrefix, 16, {
    value: 'prefix',
    sharedViaInvitation: 'optional',
    about:
      "Shares the Docker labels under this prefix with all hosts, and lists all hosts' containers that have them for a reverse proxy or Prometheus (docs/guides/proxies.md).",
    tradeOffs: 'Labels can hold secrets, and every host of the cluster stores the shared ones.',
  }),
})

export const labelsFeature = defineFeature<typeof settings>({
  title: 'Shared labels',
  settings,
  codes: labelMessages,
  isEnabled: ({ shareLabels }) => shareLabels.length > 0,
  async stateMachine({ shareLabels }) {
    const { SharedLabels } = await import('./core/shared-labels.ts')
    return { createStateMachine: (context, base) => new SharedLabels(context, base, shareLabels) }
  },
  agent: () => import('./agent.ts'),
  api: () => import('./api.ts'),
  commands: () => import('./cli/commands.ts'),
})
