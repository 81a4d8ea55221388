/** The lists of the whole program, as its layers derive them from the features. */

import { ownTablesOf } from '../src/adapters/firewall/own-tables.ts'
import { schemaOf } from '../src/config/schema.ts'
import { features } from '../src/features/features.ts'
import { catalogueOf } from '../src/messages/catalogue.ts'

export const schema = schemaOf(features)
export const catalogue = catalogueOf(features)
export const { topics, messages, failures, describe } = catalogue
export const ownTables = ownTablesOf(features)
