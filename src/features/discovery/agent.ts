/** Connects LAN discovery to the agent. */

import type { Discovery, DiscoveryOptions } from '../../ports/discovery.ts'
import { MdnsDiscovery } from './mdns-discovery.ts'

export const coreConfigOverrides = { isDiscoveryEnabled: true }

export const createDiscovery = (options: DiscoveryOptions): Discovery => new MdnsDiscovery(options)
