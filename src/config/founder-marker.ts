/** Names the file by which `starling up` tells the agent that it has just made the cluster's key. A boot removes it. */

import { dirname, join } from 'node:path'

export const founderMarkerOf = (socket: string): string => join(dirname(socket), 'founder')
