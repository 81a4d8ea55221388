/** Describes the state of the path to another host. */

import type { PathInfo } from '../../wire/proto/starling.ts'
import { formatDuration } from './format.ts'

/** Formats a path's state, such as `untested (agent down)`. */
export const formatPathState = ({ state, untested }: PathInfo): string =>
  untested === '' || untested === 'not-yet' ? state : `${state} (${untested.replace('-', ' ')})`

/** Formats a path's round-trip time. Empty until a probe has been answered. */
export const formatRtt = ({ rttUs }: PathInfo): string =>
  rttUs === 0 ? '' : `${(rttUs / 1_000).toFixed(1)} ms`

/** Formats how long ago a probe was last answered. Empty if none has been. */
export const formatTimeSinceLastReply = ({ answeredAt }: PathInfo, nowMs: number): string =>
  answeredAt && `${formatDuration(nowMs - Date.parse(answeredAt))} ago`
