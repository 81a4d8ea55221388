/** Gives the core its neighbours on the LAN. */

import type { Discovery, DiscoveryOptions } from '../../ports/discovery.ts'
import { MdnsDiscovery } from './discovery.ts'

export const core = { discovers: true }

export const discovery = (options: DiscoveryOptions): Discovery => new MdnsDiscovery(options)
