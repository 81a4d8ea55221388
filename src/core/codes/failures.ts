/** Error codes for failed commands, failed API calls and failures at agent startup. */

import type { FailureDefinition } from './code.ts'

const newCertificateAdvice =
  "On the operator's machine, sign another certificate: starling admin admit."
const otherPrefixAdvice = 'Choose a prefix that overlaps no other (starling explain PREFIX).'
const correctRequestAdvice = 'Correct the request.'
const retryLaterAdvice = 'Ask again later.'
const listNodesAdvice = 'starling peers lists the nodes.'
const otherFileAdvice = 'Name another file or directory, or move that one.'
const checkFileAdvice = 'Check its permissions, and the space on its disk.'
const otherAddressAdvice = 'Ask for another address of the subnet (starling status).'
const restoreStateAdvice = 'Restore the file from a backup, or remove what the message names.'

export const failureDefinitions = {
  'address-outside': {
    meaning: 'The address is in no subnet of this node.',
    fix: otherAddressAdvice,
  },
  'address-taken': {
    meaning: 'Another container has the address.',
    fix: 'Ask for another, or release it there (starling explain ADDRESS).',
  },
  'address-unusable': {
    meaning: 'Nobody can have a network, gateway or broadcast address.',
    fix: otherAddressAdvice,
  },
  'already-running': {
    meaning: 'Another agent has the socket or the state directory.',
    fix: 'Stop it, or give this one its own --socket and --state-dir.',
  },
  'ambiguous-name': {
    meaning: 'Several containers have that name.',
    fix: 'Give an address, or a name that only one has: `starling names` lists them.',
  },
  'ambiguous-node': {
    meaning: 'Several nodes have that name or address: use the id.',
    fix: listNodesAdvice,
  },
  'bundle-unwritable': {
    meaning: 'The bundle cannot be written, or a file with its name exists.',
    fix: otherFileAdvice,
  },
  busy: {
    meaning:
      'Another starling up, set, key or down is running on this host, or other hosts have used up the limit on runs of starling status --cluster.',
    fix: 'Wait, and try again.',
  },
  configured: {
    meaning: 'The configuration announces the prefix.',
    fix: 'Remove it there (announce), and restart the agent.',
  },
  damaged: {
    meaning: 'A file of the state directory was altered.',
    fix: restoreStateAdvice,
  },
  'invalid-port': {
    meaning: 'The port or its protocol is not valid.',
    fix: 'Give a number from 1 to 65535, and tcp, udp or sctp.',
  },
  exhausted: {
    meaning: 'Every address of the subnet is taken.',
    fix: 'Release those of containers that are gone: starling ip list.',
  },
  exists: {
    meaning: 'The file exists already.',
    fix: otherFileAdvice,
  },
  expired: { meaning: 'The certificate has expired.', fix: newCertificateAdvice },
  foreign: {
    meaning: 'Somebody else wrote the file.',
    fix: otherFileAdvice,
  },
  'foreign-cluster': {
    meaning: 'The certificate is for another cluster.',
    fix: newCertificateAdvice,
  },
  'foreign-key': {
    meaning: 'A file of the state directory belongs to another identity.',
    fix: restoreStateAdvice,
  },
  'foreign-operator': {
    meaning: 'An unknown operator signed the certificate.',
    fix: 'Compare operatorKey here with the key of the operator.',
  },
  forged: {
    meaning: 'The signature of the certificate is wrong.',
    fix: newCertificateAdvice,
  },
  'in-use': {
    meaning: 'Containers still depend on starling, so starling down changed nothing.',
    fix: 'Remove what the message names.',
  },
  'inside-extra': {
    meaning: 'The prefix overlaps one that another node announces.',
    fix: otherPrefixAdvice,
  },
  'inside-pool': {
    meaning: 'The prefix lies in the pool, outside the subnet of this node.',
    fix: otherPrefixAdvice,
  },
  'inside-subnet': {
    meaning: 'The prefix overlaps the subnet of another node.',
    fix: otherPrefixAdvice,
  },
  internal: {
    meaning: 'A bug in the agent.',
    fix: "Report it with the message and the agent's log.",
  },
  'invalid-address': { meaning: 'The request names no IP address.', fix: correctRequestAdvice },
  'invalid-door': {
    meaning: 'The field `door` is not one of `cni`, `docker`, `grpc` and `manual`.',
    fix: correctRequestAdvice,
  },
  'invalid-family': {
    meaning: 'The address family is neither 4 nor 6.',
    fix: correctRequestAdvice,
  },
  'invalid-id': { meaning: 'The id is empty or too long.', fix: correctRequestAdvice },
  'invalid-prefix': { meaning: 'The request names no prefix.', fix: correctRequestAdvice },
  'is-claimed': {
    meaning: "The prefix is a node's subnet.",
    fix: 'Run starling leave on its node, or starling evict.',
  },
  'is-self': { meaning: 'A node cannot evict itself.', fix: 'Run starling leave.' },
  'leases-live': {
    meaning: 'Containers still have addresses of the subnet, and others could get the same.',
    fix: 'Stop them first (starling ip list), or run starling leave --force.',
  },
  'leases-slow': {
    meaning: 'The disk did not answer in time.',
    fix: retryLaterAdvice,
  },
  'leases-unreadable': {
    meaning: 'The stored leases cannot be read.',
    fix: 'starling status says why.',
  },
  'leases-unwritable': {
    meaning: 'The state directory is not writable.',
    fix: checkFileAdvice,
  },
  left: {
    meaning: 'This node has left the cluster.',
    fix: 'Start the agent again.',
  },
  malformed: {
    meaning: 'A line is not a certificate, revocation or token.',
    fix: 'Copy it again, whole.',
  },
  'missing-identity': {
    meaning: 'The state directory has lost its identity.',
    fix: restoreStateAdvice,
  },
  moved: {
    meaning: 'Two nodes do not agree yet on who has the subnet.',
    fix: retryLaterAdvice,
  },
  'network-differs': {
    meaning: 'Docker or podman has a network with that name and other options.',
    fix: 'Remove that network, or choose another name.',
  },
  'newer-version': {
    meaning: 'A newer starling wrote the state directory.',
    fix: 'Run that version.',
  },
  'no-bridge': {
    meaning: 'The agent manages no bridge.',
    fix: 'Start it without --bridge none.',
  },
  'no-certificate': {
    meaning: 'The node has no certificate.',
    fix: newCertificateAdvice,
  },
  'no-operator-key': {
    meaning: 'The directory has no readable operator key.',
    fix: 'Name its directory with --dir, or create a key: starling admin init.',
  },
  'no-paper': {
    meaning: 'The file holds neither a certificate nor a revocation.',
    fix: 'Use the output of starling admin.',
  },
  'no-subnet': {
    meaning: 'This node has no subnet of that address family, or not yet.',
    fix: 'starling status says why.',
  },
  'node-alive': {
    meaning: 'A connected node cannot be evicted.',
    fix: 'Run starling leave on it.',
  },
  'node-unreachable': {
    meaning: 'The node that has the subnet does not answer.',
    fix: retryLaterAdvice,
  },
  'not-a-socket': {
    meaning: 'A file has the path of the socket.',
    fix: 'Remove it, or set --socket to another path.',
  },
  'not-allowed': {
    meaning: "This node's certificate does not allow the prefix.",
    fix: 'Sign another certificate with --announce, and install it.',
  },
  'not-announced': {
    meaning: 'This node does not announce the prefix.',
    fix: 'starling status lists what it announces.',
  },
  'not-removed': {
    meaning: 'starling down could not remove something.',
    fix: 'Correct what the message names, and run it again as root.',
  },
  'not-signed': {
    meaning: 'The agent has no operatorKey.',
    fix: 'Set operatorKey on every node (docs/reference/admission.md).',
  },
  'kernel-unfit': {
    meaning:
      'The settings need IPv6 or a module that the kernel lacks, or that cannot be loaded. Nothing has changed.',
    fix: 'Run the commands in the message, or leave the setting out.',
  },
  'key-refused': {
    meaning: 'The change of the cluster key does not fit this host, or comes at a wrong time.',
    fix: 'Follow the message. starling key show prints the line of the key that a host has.',
  },
  'not-in-file': {
    meaning: 'The settings file does not decide this setting here, so the command changed nothing.',
    fix: 'Change the flag or variable that the message names, and restart the agent.',
  },
  'firewall-not-opened': {
    meaning: 'A command of ufw or firewalld failed. What was opened before stays open.',
    fix: 'The message has the command and its error.',
  },
  'not-up': {
    meaning: 'starling up or set found no working path in time. The agent keeps trying.',
    fix: 'Fix what starling status names, and run starling up again.',
  },
  'older-certificate': {
    meaning: 'This node already has a newer certificate.',
    fix: 'Install the newest one.',
  },
  'other-address': {
    meaning: 'The container that releases the address has another one.',
    fix: 'starling ip list shows which.',
  },
  'other-node': { meaning: 'The certificate is for another node.', fix: newCertificateAdvice },
  'read-only': {
    meaning: 'This socket (socketReadGroup) is read-only.',
    fix: "Use the agent's main socket.",
  },
  revoked: {
    meaning: 'The operator revoked the node.',
    fix: newCertificateAdvice,
  },
  'route-exists': {
    meaning: 'Another node announces the prefix.',
    fix: 'Withdraw it there first.',
  },
  'service-failed': {
    meaning: 'starling up or set could not start the agent, or starling down could not stop it.',
    fix: 'See journalctl -u starling, or docker logs starling.',
  },
  'settings-differ': {
    meaning: 'The host has other settings than starling up was given, and keeps them.',
    fix: 'Change them with starling set, or remove starling from the host first.',
  },
  'socket-unusable': {
    meaning: 'The agent cannot listen at the configured place.',
    fix: 'The message says why.',
  },
  stopping: { meaning: 'The agent is stopping.', fix: retryLaterAdvice },
  'token-used': {
    meaning: 'Another node used the join token.',
    fix: newCertificateAdvice,
  },
  'too-many-callers': { meaning: 'Too many calls are waiting.', fix: retryLaterAdvice },
  'too-many-prefixes': {
    meaning: 'This node announces as many prefixes as it may.',
    fix: 'Run starling withdraw for one.',
  },
  'too-many-revocations': {
    meaning: 'The agent can keep no more revocations.',
    fix: "Change the operator's key (docs/reference/admission.md).",
  },
  'too-many-subnets': {
    meaning: 'The pool has more subnets than fit in one answer.',
    fix: 'Ask for fewer, or use starling claims.',
  },
  'unknown-address': {
    meaning: 'No node has either of the two addresses.',
    fix: 'Use the address of a container or host.',
  },
  'unknown-node': {
    meaning: 'No node has that name or id.',
    fix: listNodesAdvice,
  },
  'unknown-service': {
    meaning: 'There is no such service.',
    fix: correctRequestAdvice,
  },
  'unknown-target': {
    meaning: 'The target of the route is not the address of a node.',
    fix: listNodesAdvice,
  },
  unreachable: {
    meaning: 'No agent answered: none runs, or you may not use its socket.',
    fix: 'Start it, name its socket with --socket, or run the command as root.',
  },
  unreadable: {
    meaning: 'starling cannot read a file.',
    fix: checkFileAdvice,
  },
  unsupported: {
    meaning: 'The agent is older than the command.',
    fix: 'Update the agent.',
  },
  unwritable: {
    meaning: 'starling cannot write a file.',
    fix: checkFileAdvice,
  },
  usage: {
    meaning: 'The command line is wrong. Nothing has changed.',
    fix: 'See starling COMMAND --help.',
  },
  'wrong-announce': {
    meaning: 'The certificate does not allow a prefix that the node announces.',
    fix: 'Run starling withdraw on that node, or sign a certificate with --announce.',
  },
  'wrong-name': {
    meaning: 'The certificate has another name than the node.',
    fix: 'Start the agent with that --name, or sign another certificate.',
  },
  'wrong-prefix': {
    meaning: 'The certificate pins another subnet.',
    fix: 'Restart the agent of that node, or sign a certificate without --prefix.',
  },
} satisfies Readonly<Record<string, FailureDefinition>>
