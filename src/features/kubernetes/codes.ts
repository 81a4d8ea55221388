/** The problem codes and messages of the Kubernetes feature. */

import {
  defineProblem,
  errorMessage,
  type ReportedProblemFields,
  warningMessage,
} from '../../core/codes/code.ts'

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    kubernetes: typeof kubernetesMessages
  }
}

export const kubernetesMessages = {
  'kubernetes-failed': defineProblem<ReportedProblemFields>({
    meaning:
      'Requests to the API server fail. Routing goes on, but deleted Nodes keep their subnets, and a new node waits. Network policy keeps its rules, and starts no Pod that it does not know.',
    examples: [
      { subject: 'read Nodes', reason: 'connect ECONNREFUSED 10.96.0.1:443' },
      { subject: 'read Pods', reason: 'connect ECONNREFUSED 10.96.0.1:443' },
    ],
    describe({ subject, reason }) {
      const cause = `cannot ${subject} in Kubernetes: ${reason}`
      const fix =
        "check the API server and this node's kube-proxy; if the request is forbidden, apply the manifest again"
      return /Pods|namespaces|NetworkPolicies/.test(subject)
        ? errorMessage(`${cause}; network policy misses changes, and new Pods may not start`, fix)
        : warningMessage(`${cause}; routes are not affected`, fix)
    },
    check: '`kubectl auth can-i watch nodes --as system:serviceaccount:starling:starling`',
  }),
  'bridge-netfilter-off': defineProblem<ReportedProblemFields>({
    meaning:
      "Replies between Pods of one node bypass kube-proxy's rules, so a Service fails whenever it picks a Pod on the caller's node.",
    examples: [
      { subject: 'net.bridge.bridge-nf-call-iptables', reason: 'br_netfilter is not loaded' },
    ],
    describe: ({ subject, reason }) =>
      warningMessage(
        `Pods cannot reach Services on their own node: ${reason}`,
        `on the node, now and at each boot: modprobe br_netfilter && sysctl -w ${subject}=1`,
      ),
    check: '`sysctl net.bridge`; `starling doctor` on the node, if modprobe fails',
  }),
}
