/** Checks the agent's state and whether other hosts are reachable. */

import { formatCountedNoun, formatShortList } from '../../core/text/format-list.ts'
import { isFault, nestProblemsUnderCauses } from '../../messages/status/problems.ts'
import {
  type AgentFacts,
  type CheckFinding,
  type DoctorCheck,
  type DoctorFacts,
  failureFinding,
  type GatewayProbe,
  inconclusiveFinding,
  type OneOrMoreFindings,
  okFinding,
  type SeedFacts,
  warningFinding,
} from './check.ts'

export const clusterChecks: readonly DoctorCheck[] = [
  {
    code: 'agent',
    failureDescription:
      'No agent answers, so many checks are unknown. Before the first start that is normal.',
    fix: 'Start it, or run the command as root with the right --socket.',
    evaluate: ({ agent, absence }) =>
      agent
        ? okFinding(`starling ${agent.status.software} runs as ${agent.status.name}`)
        : inconclusiveFinding(
            `what the agent knows: ${absence}`,
            'starling agent, systemctl start starling, or --socket PATH',
          ),
  },
  {
    code: 'agent-here',
    failureDescription:
      'The agent may run in another network namespace; then the lines on network and firewall are not about its host, and no seed or gateway is asked.',
    fix: 'Run it where the agent runs: docker exec CONTAINER starling doctor.',
    evaluate: ifAgentRuns(({ isInThisNamespace }) =>
      isInThisNamespace
        ? okFinding('the agent is in this network namespace')
        : inconclusiveFinding(
            'whether the agent is in this network namespace',
            'if it is in a container: docker exec CONTAINER starling doctor',
          ),
    ),
  },
  {
    code: 'convergence',
    failureDescription:
      'The node has no subnet yet, its records differ from those of its peers, or routes are missing.',
    fix: '`starling status` says what it waits for.',
    evaluate: ifAgentRuns(({ status }) =>
      status.convergence.converged
        ? okFinding(`converged, with ${formatCountedNoun(status.peersConnected, 'peer')} connected`)
        : warningFinding('not converged', 'starling status --wait'),
    ),
  },
  {
    code: 'problem',
    failureDescription: '[codes.md](codes.md) explains each.',
    fix: 'Follow the advice in the message.',
    evaluate: ({ agent }) => (agent ? checkProblems(agent) : []),
  },
  {
    code: 'seed',
    failureDescription:
      'This host is alone, and has neither seeds nor a cluster key to find others. Or a seed does not resolve, or does not answer within 2 s. A seed that has left the cluster need not answer.',
    fix: 'Start the agent there, open the port, or correct --seed.',
    evaluate: checkSeeds,
  },
  {
    code: 'clock',
    failureDescription: 'The clock of this or another host is wrong.',
    fix: 'Synchronise the clocks (NTP), then restart the agent of the one that was wrong.',
    evaluate: ifAgentRuns(({ status }) => {
      const wrong = status.problems.filter(({ code }) => clockCodes.includes(code))
      if (wrong.length > 0) {
        return warningFinding(
          formatShortList(wrong.map(({ message }) => message)),
          wrong[0]?.mend ?? '',
        )
      }
      return status.peersConnected === 0
        ? inconclusiveFinding('clocks: no peer is connected to compare with', 'starling peers')
        : okFinding('the clocks of the peers agree with this one')
    }),
  },
  {
    code: 'version',
    failureDescription:
      'Nodes run different versions, for example during an upgrade; or this command and the agent do.',
    fix: 'Upgrade all nodes to the newest: [upgrade.md](../guides/upgrade.md).',
    evaluate: ({ agent, ownSoftware }) => (agent ? checkVersions(agent, ownSoftware) : []),
  },
  {
    code: 'reachability',
    failureDescription:
      "A gateway does not answer within a second. Something on the way drops packets of the pool, as clouds and switches do that only know the hosts' own addresses.",
    fix: 'Switch source and destination checks off, allow the pool there, and run `starling doctor` on that host.',
    evaluate: checkReachability,
  },
]

const clockCodes = ['clock-skew', 'clock-unset']

function ifAgentRuns(evaluate: (agent: AgentFacts) => CheckFinding): DoctorCheck['evaluate'] {
  return ({ agent }) => (agent ? [evaluate(agent)] : [])
}

function checkProblems({ status }: AgentFacts): OneOrMoreFindings {
  const nested = nestProblemsUnderCauses(status.problems, maxProblemsShown)
  const shown = nested.filter(({ code }) => !clockCodes.includes(code))
  const findings = shown.map(({ code, level, message, mend: fix, depth }): CheckFinding => {
    const text = `${message} [${code}]`
    if (level === 'info') return okFinding(text)
    return {
      verdict: level === 'error' ? 'fail' : 'warn',
      message: text,
      mend: depth === 0 ? fix : 'fix the problem above, which causes it',
    }
  })
  const more = status.problems.filter(isFault).length - nested.filter(isFault).length
  if (more > 0)
    findings.push(
      warningFinding(formatCountedNoun(more, 'more problem'), 'starling status --json shows all'),
    )
  return findings.length > 0 ? findings : okFinding('the agent reports no problem')
}

const maxProblemsShown = 30

const otherNamespaceFinding = (what: string): OneOrMoreFindings =>
  inconclusiveFinding(
    `${what}: not asked, because the agent may be in another network namespace`,
    'run it where the agent runs: docker exec CONTAINER starling doctor',
  )

function checkSeeds({ agent, seeds, setup }: DoctorFacts): OneOrMoreFindings {
  if (agent?.isInThisNamespace === false && setup.seeds.length > 0)
    return otherNamespaceFinding('seeds')
  if (seeds.length === 0) {
    const isAlone = agent?.status.nodes === 1 && agent.status.looksForNobody
    const fix =
      'name other hosts with --seed, or give all hosts one cluster key (--cluster-key-file)'
    return isAlone
      ? warningFinding(
          'this host looks for no other host: it has neither seeds nor a cluster key',
          fix,
        )
      : []
  }
  const answering = seeds.filter(({ answer }) => answer?.outcome === 'answered')
  const others = seeds.filter((seed) => !answering.includes(seed))
  const answerText = `${answering.length} of ${formatCountedNoun(seeds.length, 'seed')} ${answering.length === 1 ? 'answers' : 'answer'}`
  if (others.length === 0) return okFinding(answerText)
  const fix = 'start an agent there, open its port, or correct --seed'
  const text = `${answerText}: ${formatShortList(others.map(describeSeedProbe))}`
  if (agent && others.every((seed) => isObsoleteSeed(seed, agent)))
    return okFinding(`${text}; no node of the cluster is there`)
  const isAlone = answering.length === 0 && (agent?.status.peersConnected ?? 0) === 0
  return [isAlone ? failureFinding(text, fix) : warningFinding(text, fix)]
}

/**
 * True if a configured seed is obsolete: the agent has joined its cluster, but no member has the seed's address. That
 * host may have left, for example.
 */
function isObsoleteSeed({ addresses }: SeedFacts, { status, peers }: AgentFacts): boolean {
  const isAlone = status.problems.some(({ code }) => code === 'joined-alone')
  if (addresses.length === 0 || status.phase === 'joining' || isAlone) return false
  const nodeAddresses = peers.flatMap(({ nextHops, seedAddresses }) => [
    ...nextHops,
    ...seedAddresses,
  ])
  return !addresses.some((address) => nodeAddresses.includes(address))
}

function describeSeedProbe({ seed, addresses, answer }: SeedFacts): string {
  if (addresses.length === 0) return `${seed} does not resolve`
  if (!answer) return `${seed} was not asked`
  const words = {
    answered: 'answers',
    refused: 'answers, but no agent listens there',
    unreachable: `is unreachable (${answer.error})`,
    silent: 'is silent',
    'no-source': 'cannot be asked',
  }
  return `${seed} ${words[answer.outcome]}`
}

function checkVersions({ peers, status }: AgentFacts, ownSoftware: string): OneOrMoreFindings {
  const counts = new Map<string, number>()
  for (const { software } of peers) counts.set(software, (counts.get(software) ?? 0) + 1)
  const text = [...counts].map(([version, nodes]) => `${nodes} run ${version}`).sort()
  if (counts.size > 1) {
    return warningFinding(
      `versions differ: ${formatShortList(text)}`,
      'upgrade all nodes to the newest, one after the other (docs/guides/upgrade.md)',
    )
  }
  if (status.software !== ownSoftware) {
    return warningFinding(
      `this command is ${ownSoftware}, and the agent ${status.software}`,
      'restart the agent: systemctl restart starling',
    )
  }
  return okFinding(`all nodes run ${status.software}`)
}

function checkReachability({ agent, reachability, unprobed }: DoctorFacts): OneOrMoreFindings {
  if (!agent) return []
  if (!agent.isInThisNamespace) return otherNamespaceFinding('reachability')
  if (!reachability) return inconclusiveFinding(`reachability: ${unprobed}`, 'starling status')
  const probesWithOutcome = (...outcomes: GatewayProbe['outcome'][]): GatewayProbe[] =>
    reachability.probed.filter(({ outcome }) => outcomes.includes(outcome))
  const reachableProbes = probesWithOutcome('answered', 'refused')
  const unreachableProbes = probesWithOutcome('unreachable')
  const offLink = agent.routes.filter(
    ({ state, wrapped, path }) =>
      state === 'not-on-link' || (wrapped === 'encrypted' && path?.state === 'silent'),
  )
  const nodes = new Set(offLink.map(({ name }) => name))
  const silent = probesWithOutcome('silent').filter(({ name }) => !nodes.has(name))
  const unrouted = probesWithOutcome('silent').filter(({ name }) => nodes.has(name))
  const from = reachability.sourceAddresses.join(' and ')
  if (probesWithOutcome('no-source').length > 0) {
    return inconclusiveFinding(
      `reachability: this network namespace does not have ${from}`,
      'run it where the agent runs: docker exec CONTAINER starling doctor',
    )
  }
  const failing = (probes: readonly GatewayProbe[], cause: string, fix: string) =>
    probes[0]
      ? failureFinding(
          `${probes[0].outcome} from ${from}: ${formatShortList(probes.map(formatProbeTarget))}${cause}`,
          fix,
        )
      : []
  const gateway = unreachableProbes[0]?.gateway
  const findings = [
    failing(
      silent,
      ': something on the way drops packets of the pool',
      'switch source and destination checks off for all hosts (clouds), allow the pool in switches and security groups, and run starling doctor on that host',
    ),
    failing(
      unrouted,
      ': this host has no working route there',
      'fix the problem above, which causes it',
    ),
    failing(unreachableProbes, '', `starling explain ${gateway}; ip route get ${gateway}`),
  ].flat()
  const left =
    reachability.unprobedCount > 0
      ? `${reachability.unprobedCount} were not asked (--all asks all)`
      : ''
  if (reachability.probed.length === 0) {
    return [
      left === ''
        ? okFinding('there is no other gateway to ask')
        : inconclusiveFinding(`reachability: ${left}`, 'starling doctor --all'),
    ]
  }
  if (findings.length > 0)
    return left === '' ? findings : [...findings, okFinding(`reachability: ${left}`)]
  const text = `${reachableProbes.length} of ${reachability.probed.length} gateways answer to ${from}`
  return okFinding(left === '' ? text : `${text}; ${left}`)
}

const formatProbeTarget = ({ name, gateway }: GatewayProbe): string => `${gateway} of ${name}`
