/** Describes the path to another host. */

import type { PathMessage } from '../../adapters/api/proto/starling.ts'
import { durationText } from './facts.ts'

/** `wrapped to 10.2.0.72 (behind a router)` */
export function pathText({
  endpoint,
  wrapped,
  relay,
}: Pick<PathMessage, 'endpoint'> & Partial<Pick<PathMessage, 'wrapped' | 'relay'>>): string {
  if (!wrapped) return `direct to ${endpoint}`
  if (wrapped === 'encrypted')
    return relay ? `encrypted, relayed by ${relay}` : `encrypted to ${endpoint}`
  return `wrapped to ${endpoint} (${wrapReasons.get(wrapped) ?? wrapped})`
}

const wrapReasons: ReadonlyMap<string, string> = new Map([
  ['behind-router', 'behind a router'],
  ['other-family', 'no next hop of this family'],
  ['always', 'tunnel: always'],
  ['always-there', 'tunnel: always there'],
  ['direct-silent', 'direct is blocked'],
])

/** `untested (older agent)` */
export const pathStateText = ({ state, untested }: PathMessage): string =>
  untested === '' || untested === 'not-yet' ? state : `${state} (${untested.replace('-', ' ')})`

/** Empty before the first answer. */
export const rttText = ({ rttUs }: PathMessage): string =>
  rttUs === 0 ? '' : `${(rttUs / 1_000).toFixed(1)} ms`

/** Empty before the first answer. */
export const answerText = ({ answeredAt }: PathMessage, nowMs: number): string =>
  answeredAt && `${durationText(nowMs - Date.parse(answeredAt))} ago`
