/** Serves a web page that shows the cluster. */

import { grouped, webListener } from '../../config/field.ts'
import { feature } from '../feature.ts'

const settings = grouped('Process', {
  uiListen: webListener({
    about: 'Address and port of the web page that shows the cluster.',
    trade: 'Whoever reaches it sees names, addresses and leases of the whole cluster.',
  }),
})

export type Own = typeof settings

export const page = feature({
  title: 'The page',
  settings,
  isOn: ({ uiListen }) => uiListen !== undefined,
  agent: () => import('./agent.ts'),
})
