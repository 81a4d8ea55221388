/** Event and problem codes about admitting nodes to the cluster. */

import { type DistrustReason, describeDistrustReason } from '../admission/credential.ts'
import type { NodeId } from '../records/record.ts'
import { unreachable } from '../step/invariant.ts'
import {
  type DiagnosticMessage,
  defineLogEvent,
  defineProblem,
  errorMessage,
  exampleHostAddress,
  exampleNodeId,
  exampleNodeName,
  exampleRemoteAddress,
  type ReportedProblemFields,
  secondExampleNodeId,
  secondExampleNodeName,
  warningMessage,
} from './code.ts'

/** Describes why this node is not admitted to the cluster. `certified` is the node name in its certificate. */
type NotAdmittedFacts = Readonly<{
  node: NodeId
  name: string
  why: DistrustReason
  certified: string
}>

export const admissionEventDefinitions = {
  'open-admission': defineProblem<{ addresses: readonly string[] }>({
    meaning:
      'This agent listens on an internet address without a key: anyone who reaches it may join.',
    examples: [{ addresses: ['203.0.113.9'] }],
    describe: ({ addresses }) =>
      warningMessage(
        `anyone who reaches ${addresses.join(', ')} may join this cluster`,
        "set clusterKeyFile or operatorKey on every node (docs/reference/admission.md), or let --listen name only the LAN's address",
      ),
    check: '`starling config`',
  }),
  'not-admitted-self': defineProblem<NotAdmittedFacts>({
    meaning:
      "This node's certificate is missing, expired, revoked, or for another name. It has no subnet and no routes.",
    examples: [
      { node: exampleNodeId, name: exampleNodeName, why: 'no-certificate', certified: '' },
      {
        node: exampleNodeId,
        name: exampleNodeName,
        why: 'wrong-name',
        certified: secondExampleNodeName,
      },
    ],
    describe: (note) => describeNotAdmitted(note),
    check:
      '`starling status` shows id and name; `starling admin show FILE`, those of a certificate',
    fix: "On the operator's machine, run `starling admin admit NODE-ID --name NAME > FILE`; then here `starling admin install FILE`.",
  }),
  'not-admitted': defineProblem<ReportedProblemFields & { heard?: true }>({
    meaning:
      "An agent refuses this node's certificate. If others accept it, nothing else is wrong.",
    examples: [{ subject: exampleHostAddress, reason: 'it has no certificate of the operator' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `${subject} does not admit this node: ${reason}`,
        'another problem here says what this node lacks; if none does, compare operatorKey on both',
      ),
    check: '`starling status`',
  }),
  'certificate-expires': defineProblem<{ node: NodeId; name: string; inMs: number }>({
    meaning: 'One day after the end of its certificate (`--until`), other nodes expel this one.',
    examples: [{ node: exampleNodeId, name: exampleNodeName, inMs: 100 * 3_600_000 }],
    describe: ({ node, name, inMs }) =>
      warningMessage(
        inMs > 0
          ? `this node's certificate expires in ${Math.ceil(inMs / 3_600_000)} h`
          : "this node's certificate has expired; other nodes accept it for one more day",
        `on the operator's machine: ${admitCommand(node, name)}; then here: starling admin install FILE`,
      ),
    check: '`starling admin show FILE`; `date`',
  }),
  'announce-not-allowed': defineProblem<{ prefixes: readonly string[] }>({
    meaning:
      'This node was told to announce a prefix that its certificate does not allow. Its subnet is not affected.',
    examples: [{ prefixes: ['192.168.7.0/24'] }],
    describe: ({ prefixes }) =>
      warningMessage(
        `this node does not announce what its certificate does not allow: ${prefixes.join(', ')}`,
        "on the operator's machine: starling admin admit with --announce; or remove it from the configuration",
      ),
    check: '`starling admin show FILE`',
  }),
  /** A connection was refused. `name` comes from the peer's certificate, if it has one. */
  'peer-refused': defineProblem<{
    node: NodeId
    name: string
    address: string
    why: DistrustReason
  }>({
    meaning:
      'A host without a valid certificate tries to join. If it is not yours, keep it away from port 7871.',
    examples: [
      { node: exampleNodeId, name: exampleNodeName, address: '10.0.1.73:42232', why: 'expired' },
    ],
    describe: ({ node, name, address, why }) =>
      warningMessage(
        `refused ${formatNameAndId(name, node)} at ${address}: ${describeDistrustReason(why)}`,
        adviceForDistrust(why, node, name),
      ),
    check: '`starling status` there shows its id',
  }),
  /**
   * This node refused another node's record, or the tombstone that marks that node's departure. `via` is the address
   * of the peer that delivered it.
   */
  'record-refused': defineProblem<{
    node: NodeId
    name: string
    why: DistrustReason
    from: NodeId
    via: string
  }>({
    meaning:
      'A node has a name, subnet or further prefix that its certificate does not allow. No route leads to it.',
    examples: [
      {
        node: exampleNodeId,
        name: exampleNodeName,
        why: 'wrong-name',
        from: secondExampleNodeId,
        via: exampleRemoteAddress,
      },
    ],
    describe: ({ node, name, why, from, via }) =>
      warningMessage(
        `refused the record of ${formatNameAndId(name, node)}, heard from ${from}${via === '' ? '' : ` at ${via}`}: ${describeDistrustReason(why)}`,
        adviceForDistrust(why, node, name),
      ),
    check: '`starling config` and `starling admin show FILE` there',
  }),
  'node-expelled': defineLogEvent<{ node: NodeId; name: string; why: DistrustReason }>({
    meaning: 'A node is no longer admitted. Its routes and connections are gone.',
    examples: [{ node: exampleNodeId, name: exampleNodeName, why: 'revoked' }],
    describe: ({ node, name, why }) =>
      warningMessage(
        `expelled ${formatNameAndId(name, node)}: ${describeDistrustReason(why)}`,
        adviceForDistrust(why, node, name),
      ),
  }),
  'token-used-twice': defineProblem<{
    token: NodeId
    admitted: NodeId
    admittedName: string
    refused: NodeId
    refusedName: string
  }>({
    meaning:
      'Two nodes used one join token: it was handed out twice, or stolen. All nodes admit the same one of them.',
    examples: [
      {
        token: secondExampleNodeId,
        admitted: exampleNodeId,
        admittedName: exampleNodeName,
        refused: exampleNodeId,
        refusedName: secondExampleNodeName,
      },
    ],
    describe: ({ token, admitted, admittedName, refused, refusedName }) =>
      errorMessage(
        `join token ${token} was used twice: it admits ${formatNameAndId(admittedName, admitted)}, and not ${formatNameAndId(refusedName, refused)}`,
        `find out which is yours. On the operator's machine: starling admin revoke for the other one, and ${admitCommand('NODE-ID', 'NAME')} for yours`,
      ),
    check: '`starling peers` shows the one that is admitted',
  }),
}

function describeNotAdmitted({ node, name, why, certified }: NotAdmittedFacts): DiagnosticMessage {
  if (why === 'wrong-name') {
    return errorMessage(
      `this node is ${name}, and its certificate is for ${certified}: no node admits it`,
      `start the agent with --name ${certified}, or on the operator's machine: ${admitCommand(node, name)}`,
    )
  }
  return errorMessage(
    why === 'no-certificate'
      ? 'this node has no certificate: no node admits it'
      : `no node admits this one: ${describeDistrustReason(why)}`,
    `on the operator's machine: ${admitCommand(node, name)} > ${name}.paper; then here: starling admin install ${name}.paper`,
  )
}

function adviceForDistrust(why: DistrustReason, node: string, name: string): string {
  switch (why) {
    case 'no-certificate':
    case 'malformed':
    case 'forged':
    case 'foreign-operator':
    case 'foreign-cluster':
    case 'other-node':
    case 'expired':
    case 'revoked':
      return `if it is yours, on the operator's machine: ${admitCommand(node, name === '' ? 'NAME' : name)}; then on it: starling admin install FILE`
    case 'token-used':
      return `if it is yours, give it a certificate of its own: ${admitCommand(node, name)}`
    case 'wrong-name':
      return 'start its agent with the name in its certificate, or sign another one'
    case 'wrong-prefix':
      return 'restart its agent, or sign another certificate without --prefix'
    case 'wrong-announce':
      return `run starling withdraw on it, or sign another certificate: ${admitCommand(node, name)} --announce PREFIX`
    default:
      return unreachable(why)
  }
}

const admitCommand = (node: string, name: string): string =>
  `starling admin admit ${node} --name ${name}`

const formatNameAndId = (name: string, node: string): string =>
  name === '' ? node : `${name} (${node})`
