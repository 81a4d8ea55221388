/** Maps every CLI command to the structure of its JSON output. */

import { jsonShapeOfProtoMessage } from './proto-shapes.ts'
import type { JsonShape } from './shape.ts'
import { printedJsonShape } from './type-shapes.ts'

const event = jsonShapeOfProtoMessage('Event')
const done = jsonShapeOfProtoMessage('CommandResponse')
const leases = jsonShapeOfProtoMessage('LeaseResponse')
const network = printedJsonShape('src/cli/network-parameters.ts', 'printNetworkOutcome')
const removed = printedJsonShape('src/features/cni/cli/install.ts', 'printRemovedFiles')

export const jsonOutputShapes = {
  up: printedJsonShape('src/cli/up/up.ts', 'upCommand'),
  down: printedJsonShape('src/cli/down/down.ts', 'downCommand'),
  'agent --dry-run': printedJsonShape('src/daemon/dry-run/dry-run.ts', 'dryRun'),
  config: printedJsonShape('src/cli/config.ts', 'showConfig'),
  set: printedJsonShape('src/cli/set/set.ts', 'changeSettings'),
  'key rotate': printedJsonShape('src/cli/key/key.ts', 'rotateKey'),
  'key switch': printedJsonShape('src/cli/key/key.ts', 'switchKey'),
  'key show': printedJsonShape('src/cli/key/key.ts', 'printCommandToSwitchKey'),
  status: jsonShapeOfProtoMessage('StatusResponse'),
  'status --cluster': jsonShapeOfProtoMessage('ClusterHealthResponse'),
  claims: jsonShapeOfProtoMessage('ClaimsResponse'),
  routes: jsonShapeOfProtoMessage('RoutesResponse'),
  peers: jsonShapeOfProtoMessage('PeersResponse'),
  names: jsonShapeOfProtoMessage('NamesResponse'),
  policy: jsonShapeOfProtoMessage('PolicyResponse'),
  services: jsonShapeOfProtoMessage('ServicesResponse'),
  'explain ADDRESS': jsonShapeOfProtoMessage('ExplainResponse'),
  'explain PREFIX': jsonShapeOfProtoMessage('ExplainPrefixResponse'),
  'explain NODE': jsonShapeOfProtoMessage('ExplainNodeResponse'),
  'explain ADDRESS ADDRESS': jsonShapeOfProtoMessage('ExplainPathResponse'),
  doctor: printedJsonShape('src/cli/doctor/doctor.ts', 'doctorCommand'),
  watch: {
    ...event,
    // The API sends `fields` as a string, which the command parses into an object.
    fields: event.fields.map((field) =>
      field.name === 'fields' ? { ...field, type: 'object' } : field,
    ),
  },
  announce: done,
  withdraw: done,
  evict: done,
  leave: done,
  purge: done,
  resync: done,
  'admin install': done,
  'ip list': jsonShapeOfProtoMessage('LeasesResponse'),
  'ip allocate': leases,
  'ip release': leases,
  'ip adopt': leases,
  'docker network': network,
  'podman network': network,
  'podman install': printedJsonShape('src/features/podman/cli/podman.ts', 'install'),
  'podman uninstall': removed,
  'cni install': printedJsonShape('src/features/cni/cli/install.ts', 'report'),
  'cni uninstall': removed,
  'admin init': printedJsonShape('src/cli/admin.ts', 'initOperatorKey'),
  'admin admit': printedJsonShape('src/cli/admin.ts', 'admitNode'),
  'admin revoke': printedJsonShape('src/cli/admin.ts', 'revokeCredential'),
  'admin token': printedJsonShape('src/cli/admin.ts', 'createJoinTokens'),
  'admin show': printedJsonShape('src/cli/admin.ts', 'showCredentials'),
} satisfies Readonly<Record<string, JsonShape>>

export type JsonCommandName = keyof typeof jsonOutputShapes

/** The structure of the JSON that is printed when a command fails, and when the configuration is invalid. */
export const failureJsonShape = printedJsonShape('src/cli/session.ts', 'reportFailure')
export const invalidConfigShape = printedJsonShape('src/cli/config.ts', 'loadConfigOrReport')
