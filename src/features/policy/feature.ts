/**
 * Network policy: restricts traffic between containers, by Compose project, by label or by Kubernetes NetworkPolicy.
 */

import { assignSettingsToGroup, defineScalarSetting } from '../../config/field.ts'
import { oneOf } from '../../config/parsers.ts'
import type { ProblemDetector } from '../../core/agent/feature-state-machine.ts'
import { natModules } from '../../core/text/kernel-modules.ts'
import { defineFeature } from '../feature.ts'
import { policyMessages } from './codes.ts'
import { asksForProjects } from './core/fields.ts'
import { policyTable } from './core/table.ts'

const settings = assignSettingsToGroup('Host network', {
  isolate: defineScalarSetting(oneOf('declared', 'projects', 'policies', 'off'), {
    default: ['declared'],
    defaultText: 'declared; on Kubernetes, policies',
    about:
      "declared: enforces the networks of starling compose, and the label starling.allow. projects: every other Compose project or Nomad job admits only itself too. policies: enforces Kubernetes' NetworkPolicies (docs/guides/policy.md).",
    tradeOffs:
      'Needs nft. On a host that isolates, a container can send only from its own addresses.',
    bounds: 'declared or projects without kubernetes, policies with it, or off',
    sharedViaInvitation: 'optional',
    impliedValue: 'projects',
    stagedValue: 'projects',
    defaultOnKubernetes: 'policies',
  }),
})

export type PolicySettings = typeof settings

const checkWhileOff: ProblemDetector = ({ ipam, cluster }) => {
  const labelled = ipam
    .view()
    .leases()
    .filter(({ workload }) => workload?.labels?.some(([key]) => key === 'starling.allow'))
  const containers = [
    ...new Set(labelled.map((each) => each.naming?.names[0] ?? each.address.text)),
  ]
  const nodes = cluster.records
    .records()
    .flatMap((record) => (asksForProjects(record) ? record.name : []))
  return [
    ...(containers.length > 0 ? [{ code: 'label-ignored', containers } as const] : []),
    ...(nodes.length > 0 ? [{ code: 'isolation-differs', nodes, isOnHere: false } as const] : []),
  ]
}

const policyModules = {
  modules: [
    'br_netfilter',
    'nf_conntrack_netlink',
    ...natModules,
    'nft_nat',
    'nft_ct',
    'nft_fib_inet',
    'nft_meta_bridge',
  ],
  consequence: 'no container starts that should be isolated',
} as const

export const policyFeature = defineFeature({
  title: 'Network policy',
  settings,
  validateSettings({ isolate, bridge, kubernetes }, refuse) {
    if (isolate === undefined || isolate === 'off') return
    if (isolate !== 'declared' && bridge === 'none')
      refuse('isolate', 'isolate is on, and bridge is none', 'set isolate to off')
    else if (isolate !== 'policies' && kubernetes)
      refuse('isolate', `isolate is ${isolate}, but Kubernetes has no projects`, 'write policies')
    else if (isolate === 'policies' && kubernetes === false)
      refuse('isolate', 'isolate is policies, which only Kubernetes has', 'write projects')
  },
  codes: policyMessages,
  tables: [policyTable],
  isEnabled: ({ isolate }) => isolate !== 'off',
  checkWhileOff,
  async stateMachine({ isolate }) {
    if (isolate === 'policies') return import('./core/identities/pods/pod-policy-source.ts')
    const { stateMachineFor } = await import('./core/identities/projects/project-policy-source.ts')
    return { createStateMachine: stateMachineFor(isolate === 'projects' ? isolate : 'declared') }
  },
  agent: () => import('./agent.ts'),
  api: () => import('./api.ts'),
  commands: () => import('./cli/commands.ts'),
  requiredModules: ({ valuesByKey }) =>
    ['projects', 'policies'].includes(valuesByKey.get('isolate') ?? '') ? [policyModules] : [],
})
