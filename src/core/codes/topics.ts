/**
 * The agent's built-in event and problem codes, grouped by topic in reading order. Optional features define their codes
 * separately.
 */

import { admissionEventDefinitions } from './admission.ts'
import { convergenceEventDefinitions } from './convergence.ts'
import { encryptionEventDefinitions } from './encryption.ts'
import { hostEventDefinitions } from './host.ts'
import { hostCheckDefinitions } from './host-checks.ts'
import { keyRotationEventDefinitions } from './keys.ts'
import { leaseEventDefinitions } from './leases.ts'
import { nodeEventDefinitions } from './nodes.ts'
import { networkPathEventDefinitions } from './paths.ts'
import { routeEventDefinitions } from './routes.ts'
import { settingsEventDefinitions } from './settings.ts'
import { subnetEventDefinitions } from './subnet.ts'

export const eventDefinitionsByTopic = {
  'Nodes and connections': nodeEventDefinitions,
  'The subnet of this node': subnetEventDefinitions,
  Routes: routeEventDefinitions,
  'Paths to other hosts': networkPathEventDefinitions,
  'Encryption and NAT': encryptionEventDefinitions,
  'Addresses of containers': leaseEventDefinitions,
  'The host': { ...hostEventDefinitions, ...hostCheckDefinitions },
  Admission: admissionEventDefinitions,
  'Changes of the key': keyRotationEventDefinitions,
  'Changes of settings': settingsEventDefinitions,
  Convergence: convergenceEventDefinitions,
}
