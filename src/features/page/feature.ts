/** Serves a web page that shows the cluster. */

import { assignSettingsToGroup, defineHttpListenerSetting } from '../../config/field.ts'
import { defineFeature } from '../feature.ts'

const settings = assignSettingsToGroup('Process', {
  uiListen: defineHttpListenerSetting({
    about: 'Address and port of the web page that shows the cluster.',
    tradeOffs: 'Whoever reaches it sees names, addresses and leases of the whole cluster.',
  }),
})

export type WebPageSettings = typeof settings

export const pageFeature = defineFeature({
  title: 'The page',
  settings,
  isEnabled: ({ uiListen }) => uiListen !== undefined,
  agent: () => import('./agent.ts'),
})
