/** The complete settings schema, message catalogue and list of nftables tables, with all features included. */

import { listOwnNftTables } from '../src/adapters/firewall/own-tables.ts'
import { settingsSchemaOf } from '../src/config/schema.ts'
import { features } from '../src/features/features.ts'
import { buildMessageCatalogue } from '../src/messages/catalogue.ts'

export const settingsSchema = settingsSchemaOf(features)
export const messageCatalogue = buildMessageCatalogue(features)
export const { topics, messages, failures, describe } = messageCatalogue
export const starlingNftTables = listOwnNftTables(features)
