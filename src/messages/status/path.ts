/** Describes the state of the path to another host. */

import type { PathMessage } from '../../wire/proto/starling.ts'
import { durationText } from './facts.ts'

/** `untested (older agent)` */
export const pathStateText = ({ state, untested }: PathMessage): string =>
  untested === '' || untested === 'not-yet' ? state : `${state} (${untested.replace('-', ' ')})`

/** Empty before the first answer. */
export const rttText = ({ rttUs }: PathMessage): string =>
  rttUs === 0 ? '' : `${(rttUs / 1_000).toFixed(1)} ms`

/** Empty before the first answer. */
export const answerText = ({ answeredAt }: PathMessage, nowMs: number): string =>
  answeredAt && `${durationText(nowMs - Date.parse(answeredAt))} ago`
