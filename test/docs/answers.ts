/** Maps every CLI command to the structure of its JSON output. */

import { messageShape } from './proto-shapes.ts'
import type { JsonShape } from './shape.ts'
import { printedShape } from './type-shapes.ts'

const event = messageShape('Event')
const done = messageShape('CommandResponse')
const leases = messageShape('LeaseResponse')
const network = printedShape('src/cli/network-parameters.ts', 'printNetwork')
const removed = printedShape('src/features/cni/cli/install.ts', 'printRemoved')

export const jsonOutputShapes = {
  up: printedShape('src/cli/up/up.ts', 'up'),
  down: printedShape('src/cli/down/down.ts', 'down'),
  'agent --dry-run': printedShape('src/daemon/dry-run/dry-run.ts', 'dryRun'),
  config: printedShape('src/cli/config.ts', 'config'),
  set: printedShape('src/cli/set/set.ts', 'set'),
  'key rotate': printedShape('src/cli/key/key.ts', 'rotate'),
  'key switch': printedShape('src/cli/key/key.ts', 'switchKey'),
  'key show': printedShape('src/cli/key/key.ts', 'show'),
  status: messageShape('StatusResponse'),
  'status --cluster': messageShape('ClusterHealthResponse'),
  claims: messageShape('ClaimsResponse'),
  routes: messageShape('RoutesResponse'),
  peers: messageShape('PeersResponse'),
  names: messageShape('NamesResponse'),
  policy: messageShape('PolicyResponse'),
  services: messageShape('ServicesResponse'),
  'explain ADDRESS': messageShape('ExplainResponse'),
  'explain PREFIX': messageShape('ExplainPrefixResponse'),
  'explain NODE': messageShape('ExplainNodeResponse'),
  'explain ADDRESS ADDRESS': messageShape('ExplainPathResponse'),
  doctor: printedShape('src/cli/doctor/doctor.ts', 'doctor'),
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
  'ip list': messageShape('LeasesResponse'),
  'ip allocate': leases,
  'ip release': leases,
  'ip adopt': leases,
  'docker network': network,
  'podman network': network,
  'podman install': printedShape('src/features/podman/cli/podman.ts', 'install'),
  'podman uninstall': removed,
  'cni install': printedShape('src/features/cni/cli/install.ts', 'report'),
  'cni uninstall': removed,
  'admin init': printedShape('src/cli/admin.ts', 'init'),
  'admin admit': printedShape('src/cli/admin.ts', 'admit'),
  'admin revoke': printedShape('src/cli/admin.ts', 'revoke'),
  'admin token': printedShape('src/cli/admin.ts', 'token'),
  'admin show': printedShape('src/cli/admin.ts', 'show'),
} satisfies Readonly<Record<string, JsonShape>>

export type JsonCommandName = keyof typeof jsonOutputShapes

/** The JSON of a failed command, and of a wrong configuration. */
export const failureShape = printedShape('src/cli/session.ts', 'reportFailure')
export const invalidConfigShape = printedShape('src/cli/config.ts', 'loadConfigOrReport')
