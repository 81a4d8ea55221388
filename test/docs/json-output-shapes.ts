/** Maps every CLI command to the structure of its JSON output. */

import { jsonShapeOfProtoMessage } from './proto-shapes.ts'
import type { JsonShape } from './shape.ts'
import { shapeOfJsonPrintedBy } from './type-shapes.ts'

const eventShape = jsonShapeOfProtoMessage('Event')
const commandResponseShape = jsonShapeOfProtoMessage('CommandResponse')
const leaseResponseShape = jsonShapeOfProtoMessage('LeaseResponse')
const createdNetworkShape = shapeOfJsonPrintedBy(
  'src/cli/network-parameters.ts',
  'printOutcomeOfCreatingNetwork',
)
const removedFilesShape = shapeOfJsonPrintedBy('src/features/cni/cli/install.ts', 'removeAndPrint')

export const jsonOutputShapes = {
  up: shapeOfJsonPrintedBy('src/cli/up/up.ts', 'upCommand'),
  down: shapeOfJsonPrintedBy('src/cli/down/down.ts', 'downCommand'),
  'agent --dry-run': shapeOfJsonPrintedBy('src/daemon/dry-run/dry-run.ts', 'dryRun'),
  config: shapeOfJsonPrintedBy('src/cli/config.ts', 'showConfig'),
  set: shapeOfJsonPrintedBy('src/cli/set/set.ts', 'changeSettings'),
  'key status': shapeOfJsonPrintedBy('src/cli/key/status.ts', 'showKeyStatus'),
  'key rotate': shapeOfJsonPrintedBy('src/cli/key/key.ts', 'rotateKey'),
  'key switch': shapeOfJsonPrintedBy('src/cli/key/key.ts', 'switchToNewClusterKey'),
  'key show': shapeOfJsonPrintedBy('src/cli/key/key.ts', 'printCommandToSwitchKey'),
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
  doctor: shapeOfJsonPrintedBy('src/cli/doctor/doctor.ts', 'doctorCommand'),
  watch: {
    ...eventShape,
    // The API sends an event's `fields` property as a string, but `starling watch` parses it and prints an object.
    fields: eventShape.fields.map((field) =>
      field.name === 'fields' ? { ...field, type: 'object' } : field,
    ),
  },
  announce: commandResponseShape,
  withdraw: commandResponseShape,
  evict: commandResponseShape,
  leave: commandResponseShape,
  purge: commandResponseShape,
  resync: commandResponseShape,
  'admin install': commandResponseShape,
  'ip list': jsonShapeOfProtoMessage('LeasesResponse'),
  'ip allocate': leaseResponseShape,
  'ip release': leaseResponseShape,
  'ip adopt': leaseResponseShape,
  'docker network': createdNetworkShape,
  'podman network': createdNetworkShape,
  'podman install': shapeOfJsonPrintedBy('src/features/podman/cli/podman.ts', 'install'),
  'podman uninstall': removedFilesShape,
  'cni install': shapeOfJsonPrintedBy('src/features/cni/cli/install.ts', 'printInstallResult'),
  'cni uninstall': removedFilesShape,
  'admin init': shapeOfJsonPrintedBy('src/cli/admin.ts', 'initOperatorKey'),
  'admin admit': shapeOfJsonPrintedBy('src/cli/admin.ts', 'issueNodeCertificate'),
  'admin revoke': shapeOfJsonPrintedBy('src/cli/admin.ts', 'revokeCredential'),
  'admin token': shapeOfJsonPrintedBy('src/cli/admin.ts', 'createJoinTokens'),
  'admin show': shapeOfJsonPrintedBy('src/cli/admin.ts', 'showCredentials'),
} satisfies Readonly<Record<string, JsonShape>>

export type CommandWithJsonOutput = keyof typeof jsonOutputShapes

/** The structure of the JSON that is printed when a command fails, and when the configuration is invalid. */
export const jsonShapeOfFailure = shapeOfJsonPrintedBy('src/cli/session.ts', 'reportFailure')
export const jsonShapeOfConfigErrors = shapeOfJsonPrintedBy(
  'src/cli/config.ts',
  'loadConfigOrPrintProblems',
)
