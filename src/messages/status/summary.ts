/** Sums up an agent's state in one line: all is well, or what is missing. */

import type { StatusResponse } from '../../wire/proto/starling.ts'
import { isFault } from './problems.ts'

export interface StatusSummary {
  readonly tone: 'good' | 'warn' | 'bad'
  readonly label: string
  readonly text: string
}

type State = Omit<StatusResponse, 'inabilities' | 'uptimeMs'>

export function summarizeStatus(state: State): StatusSummary {
  const { name, convergence, problems } = state
  if (!convergence.converged) {
    return {
      tone: 'bad',
      label: 'Not converged',
      text: `${name}: ${describeWhatIsMissing(state).join('; ')}`,
    }
  }
  const text = `${name} ${describeConvergedState(state).join(', ')}${isAlone(state) ? aloneText : ''}`
  return problems.some(isFault)
    ? { tone: 'warn', label: 'Converged, with problems', text }
    : { tone: 'good', label: 'OK', text }
}

const isAlone = ({ nodes, looksForNobody }: State): boolean => nodes === 1 && looksForNobody
const aloneText =
  '. It looks for no other host: name some with --seed, or give all hosts one cluster key'

function describeConvergedState({ claims, peersConnected, routes }: State): string[] {
  return [
    `has ${claims.map(({ prefix }) => prefix).join(' and ') || 'no subnet'}`,
    peersConnected === 0
      ? 'no peer is connected'
      : peersConnected === 1
        ? '1 peer agrees'
        : `${peersConnected} peers agree`,
    routes.wanted === 0
      ? 'no routes are wanted'
      : `${routes.installed} of ${routes.wanted} routes ${isOrAre(routes.installed)} in the kernel`,
  ]
}

const isOrAre = (count: number): string => (count === 1 ? 'is' : 'are')

function describeWhatIsMissing(state: State): string[] {
  const { convergence, claims, routes, phase } = state
  // While the node is joining, report only that. Anything else that it lacks is a consequence of not having joined yet.
  if (phase === 'joining') {
    const then = claims.length === 0 ? ' before it claims a subnet' : ''
    return [`waits for a first peer to answer${then}`]
  }
  const missing: string[] = []
  if (phase === 'purged') missing.push('routes are purged until starling resync')
  if (phase === 'left') missing.push('it has left the cluster')
  if (!convergence.claimed) {
    const tentative = claims.filter((claim) => claim.state === 'tentative')
    missing.push(
      tentative.length > 0
        ? `subnet ${tentative.map(({ prefix }) => prefix).join(', ')} is not confirmed yet`
        : 'it has no subnet',
    )
  }
  if (!convergence.digestsEqual) missing.push(describeDifferingPeers(state))
  if (!convergence.kernelEqual) {
    const missingRoutes = routes.wanted - routes.installed
    // If probes go unanswered, the routes may be installed but broken. So say "not working" rather than "not in the
    // kernel".
    const where = state.paths?.silent ? 'working' : 'in the kernel'
    const parts = [
      missingRoutes > 0
        ? `${missingRoutes} of ${routes.wanted} routes ${isOrAre(missingRoutes)} not ${where}`
        : '',
      routes.leftover > 0 ? `leftover routes to remove: ${routes.leftover}` : '',
    ].filter((part) => part !== '')
    missing.push(
      parts.join(', ') || 'the kernel does not have the wanted routes, bridge or rules yet',
    )
  }
  return missing.length > 0 ? missing : ['it is testing the paths to other hosts']
}

/** Names the peers whose records differ from ours or have not been compared yet. */
function describeDifferingPeers({ differing, differingPeers }: State): string {
  if (differing.length === 0) return 'some connected peers may not have the same records yet'
  const namesWithDigest = (word: string) =>
    differing.filter(({ digest }) => digest === word).map(({ name }) => name)
  const differingNames = namesWithDigest('different')
  const uncomparedNames = namesWithDigest('unknown')
  const more = differingPeers - differing.length
  return [
    differingNames.length > 0 ? `the records of ${differingNames.join(', ')} differ` : '',
    uncomparedNames.length > 0
      ? `those of ${uncomparedNames.join(', ')} have not been compared yet`
      : '',
    more > 0 ? `${more} more may differ, too` : '',
  ]
    .filter((part) => part !== '')
    .join(', ')
}
