/** Defines the diagnostic codes and messages for network policy. */

import {
  debugMessage,
  defineLogEvent,
  defineProblem,
  errorMessage,
  warningMessage,
} from '../../core/codes/code.ts'
import { formatCountedNoun, formatShortList } from '../../core/text/format-list.ts'
import { adviceIfModulesMissing } from '../../core/text/kernel-modules.ts'
import { adviceIfNftCrashed } from '../../core/text/nft-crash.ts'
import {
  type EnforcementObstacle,
  enforcementObstacles,
  formatEnforcementObstacle,
} from './core/obstacles.ts'

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    policy: typeof policyMessages
  }
}

export const policyMessages = {
  'policy-unenforced': defineProblem<{ why: EnforcementObstacle; error: string }>({
    meaning:
      'This host lacks something that network policy needs. No container starts that should be isolated. Rules that exist stay in force.',
    examples: [
      { why: 'no-conntrack', error: 'Linux 6.1.0-40-arm64 lacks the module nf_conntrack_netlink' },
      { why: 'no-nft', error: '' },
      { why: 'nft-failed', error: 'nft did not end within 10 s' },
      { why: 'unreadable', error: 'no answer from the kernel: ETIMEDOUT' },
      { why: 'ipvs', error: '' },
      { why: 'lan-bridge', error: '' },
      { why: 'no-bridge', error: '' },
    ],
    describe: ({ why, error: detail }) =>
      warningMessage(
        `this host cannot isolate containers: ${formatEnforcementObstacle(why, detail)}`,
        adviceIfNftCrashed(detail) ??
          adviceIfModulesMissing(detail) ??
          enforcementObstacles[why].fix,
      ),
    check: '`nft list chains`',
    fix: 'The message names it. See also [what a host needs](../guides/policy.md#what-a-host-needs).',
  }),
  'policy-unlisted': defineProblem<{ kinds: readonly string[] }>({
    meaning:
      "Since its start, the agent has not got all Pods, namespaces and NetworkPolicies. The rules of its last run stay, no Pod starts on this node, and the agent's Pod is not ready.",
    examples: [{ kinds: ['Pods', 'namespaces'] }],
    describe: ({ kinds }) =>
      errorMessage(
        `no Pod can start here, because network policy still waits for Kubernetes to list its ${formatShortList(kinds)}`,
        'check that this node reaches the API server; if the request is forbidden, apply the manifest again',
      ),
    check: '`kubectl auth can-i list namespaces --as system:serviceaccount:starling:starling`',
  }),
  'policy-too-large': defineProblem<{ policy: string; limit: string }>({
    meaning:
      "The NetworkPolicies of this node's Pods exceed a [limit](../reference/policy.md#kubernetes), so the largest is left out. It still isolates its Pods, but admits nobody.",
    examples: [{ policy: 'shop/partners', limit: '50000 networks and ports' }],
    describe: ({ policy, limit }) =>
      errorMessage(
        `NetworkPolicy ${policy} is too large for this node, so it admits nobody and its Pods stay closed`,
        `shorten it: the policies of a node's Pods may together have ${limit}`,
      ),
    check: '`starling policy`',
  }),
  'names-collide': defineProblem<{ name: string; projects: readonly string[] }>({
    meaning:
      'Several projects have the same name in DNS. They stay isolated from each other, so a lookup may give a container that does not admit the caller.',
    examples: [{ name: 'billing', projects: ['Billing', 'billing'] }],
    describe: ({ name, projects }) =>
      warningMessage(
        `the projects ${formatShortList(projects.map((each) => `"${each}"`))} share the DNS name ${name}, so lookups may give the wrong one's containers`,
        'rename all but one of them',
      ),
    check: '`starling names`',
    fix: 'See [how names are converted](../reference/names.md#how-names-are-converted).',
  }),
  'image-label-ignored': defineProblem<{
    containers: readonly string[]
    labels: readonly string[]
  }>({
    meaning:
      'Only the operator grants access, and the agent cannot tell who set a label of starling: the image has the same value, Docker no longer has the image, or podman got the label otherwise than by `--label`. A container without a project is still closed to those whom the label does not name.',
    examples: [{ containers: ['shop-db-1'], labels: ['starling.allow'] }],
    describe: ({ containers, labels }) =>
      warningMessage(
        `${formatShortList(labels)} on ${formatShortList(containers)} may come from the image, so starling lets it widen no access${labels.includes('starling.allow') ? ': a container in a project ignores starling.allow, and any other admits only those whom the label names' : ''}`,
        "remove it from the image, or give the container the label with a value that is not the image's; a comma at the end is enough",
      ),
    check: "`docker image inspect --format '{{.Config.Labels}}' IMAGE`",
    fix: 'If Docker no longer has the image, create the container again. With podman, use `--label`.',
  }),
  'label-wrong': defineProblem<{ container: string; mistake: string }>({
    meaning:
      'A label of a container cannot be read. The container stays isolated, and none of its labels admits anybody.',
    examples: [
      {
        container: 'shop-db-1',
        mistake: 'starling.allow has "web:99999": ports go from 1 to 65535',
      },
    ],
    describe: ({ container, mistake }) =>
      warningMessage(
        `${container} stays closed, because its label ${mistake}`,
        'correct the label and create the container again; docs/guides/policy.md shows the forms',
      ),
    check: '`starling policy`',
  }),
  'label-ignored': defineProblem<{ containers: readonly string[] }>({
    meaning: 'A container has the label `starling.allow`, but the setting `isolate` is off here.',
    examples: [{ containers: ['shop-db-1'] }],
    describe: ({ containers }) =>
      warningMessage(
        `every container can reach ${formatShortList(containers)} despite the label starling.allow, because isolate is off`,
        'run starling set --unset isolate, or remove the label',
      ),
    check: '`starling config`',
  }),
  'isolation-differs': defineProblem<{ nodes: readonly string[]; isOnHere: boolean }>({
    meaning:
      'Some hosts isolate projects, and others have `isolate: off`. The containers of those are open, and no project or name admits them.',
    examples: [
      { nodes: ['h3'], isOnHere: true },
      { nodes: ['h3', 'h9'], isOnHere: false },
    ],
    describe: ({ nodes, isOnHere }) =>
      warningMessage(
        isOnHere
          ? `isolate is projects here but off on ${formatShortList(nodes)}, whose containers are open and cannot reach their projects here`
          : `isolate is off here but projects on ${formatShortList(nodes)}, where this host's containers cannot reach their projects once that is in effect`,
        'give isolate the same value on all hosts, as with starling set isolate=projects',
      ),
    check: '`starling config` on each host',
  }),
  'container-unknown': defineProblem<{ containers: readonly string[] }>({
    meaning:
      "The agent does not know a container's project and labels, or its Pod, so it keeps the container closed.",
    examples: [{ containers: ['172.16.8.7'] }],
    describe: ({ containers }) =>
      warningMessage(
        `no runtime has described ${formatShortList(containers)}, so network policy admits nobody there`,
        "for Docker, let the agent reach its API (dockerSocket); restart other runtimes' containers",
      ),
    check: '`starling policy`',
    fix: 'For Docker, let the agent reach `dockerSocket`. Restart containers of CNI and podman: the agent forgets their labels if it loses its state.',
  }),
  'container-cut-off': defineProblem<{ why: 'no-lease' | 'other-mac'; names: readonly string[] }>({
    meaning:
      'Network policy ties each port of the bridge to the addresses of one lease and to its first hardware address. This container does not fit, so all its packets are dropped.',
    examples: [
      { why: 'no-lease', names: ['veth1a2b3c'] },
      { why: 'other-mac', names: ['shop-db-1'] },
    ],
    describe: ({ why, names }) =>
      why === 'no-lease'
        ? warningMessage(
            `network policy cuts off ${formatShortList(names)} on the bridge, where every port needs a lease`,
            'restart its container, or lease its address with starling ip allocate NAME --address ADDRESS',
          )
        : warningMessage(
            `network policy cuts off ${formatShortList(names)}, after a change of hardware address`,
            'restart the container, and let its runtime set the hardware address',
          ),
    check: '`starling policy`; `bridge link`',
    fix: 'Restart the container. An interface or virtual machine that you attached by hand needs `starling ip allocate`. If the machine has given the address up, run `ip neigh flush to ADDRESS`.',
  }),
  'members-left-out': defineProblem<{ names: number }>({
    meaning:
      "A host's list of projects and names holds about 2 MiB, and this one is full. Isolated containers do not admit the containers that are left out.",
    examples: [{ names: 12 }],
    describe: ({ names }) =>
      warningMessage(
        `isolated containers cannot admit ${formatCountedNoun(names, 'container')} of this host, because its list of members is full`,
        'use fewer aliases, or move containers to another host',
      ),
    check: '`starling policy`',
  }),
  'policy-written': defineLogEvent<{ containers: number }>({
    meaning: "The kernel has new rules for this host's containers.",
    examples: [{ containers: 12 }],
    describe: ({ containers }) =>
      debugMessage(`wrote the network policy of ${formatCountedNoun(containers, 'container')}`),
  }),
  'isolation-off': {
    meaning: 'The setting isolate is off, so every container reaches every other.',
    fix: 'See [network policy](../guides/policy.md).',
  },
}
