/** Problem codes for a settings change that is waiting until all hosts are ready. */

import { formatShortList } from '../text/format-list.ts'
import {
  defineLogEvent,
  defineProblem,
  exampleNodeName,
  infoMessage,
  secondExampleNodeName,
  warningMessage,
} from './code.ts'

const exampleSetting = { setting: 'encrypt', value: 'required' }

export const settingsEventDefinitions = {
  /** `nodes` lists the other nodes that are not ready for the new value. It is empty if only this host is not ready. */
  'setting-staged': defineProblem<{ setting: string; value: string; nodes: readonly string[] }>({
    meaning:
      'A setting from `starling set` [takes full effect](../guides/settings.md) once all hosts can follow.',
    examples: [
      { ...exampleSetting, nodes: [exampleNodeName, secondExampleNodeName] },
      { ...exampleSetting, nodes: [] },
    ],
    describe: ({ setting, value, nodes }) =>
      nodes.length > 0
        ? warningMessage(
            `${setting}=${value} is not in full effect yet: it waits for ${formatShortList(nodes)}`,
            `there, run starling set ${setting}=${value}; if you have, starling status --cluster shows what they lack`,
          )
        : warningMessage(
            `${setting}=${value} is not in full effect yet: this host is not ready for it`,
            'wait a few seconds; if this lasts, another problem here names the cause',
          ),
    check: '`starling status --cluster`',
    fix: 'Upgrade a host that lacks the command. Run `starling evict NODE` for a host that is gone for good.',
  }),
  'setting-in-effect': defineLogEvent<{ setting: string; value: string }>({
    meaning: 'All hosts can follow a staged setting. It keeps its full effect until you change it.',
    examples: [exampleSetting],
    describe: ({ setting, value }) => infoMessage(`${setting}=${value} is in full effect`),
  }),
}
