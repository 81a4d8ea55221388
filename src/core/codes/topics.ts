/**
 * The agent's built-in event and problem codes, grouped by topic in reading order. Optional features define their codes
 * separately.
 */

import { addressCodes } from './addresses.ts'
import { admissionCodes } from './admission.ts'
import { encryptionCodes } from './encryption.ts'
import { hostCodes } from './host.ts'
import { clusterKeyCodes } from './keys.ts'
import { nodeCodes } from './nodes.ts'
import { pathCodes } from './paths.ts'
import { routeCodes } from './routes.ts'
import { settingCodes } from './settings.ts'
import { subnetCodes } from './subnet.ts'

export const baseCodesByTopic = {
  'Nodes and connections': nodeCodes,
  'The subnet of this node': subnetCodes,
  Routes: routeCodes,
  'Paths to other hosts': pathCodes,
  'Encryption and NAT': encryptionCodes,
  'Addresses of containers': addressCodes,
  'The host': hostCodes,
  Admission: admissionCodes,
  'Changes of the key': clusterKeyCodes,
  'Changes of settings': settingCodes,
}
