/** Implements `starling explain` for an address, a prefix, a node, a container or a path. */

import type { ApiClient } from '../api/client.ts'
import { parseAddress } from '../core/ip/address.ts'
import { parseInterfaceAddress, parsePrefix } from '../core/ip/prefix.ts'
import { toPrintable } from '../core/text/printable.ts'
import {
  describeClaim,
  formatLeaseNames,
  multiaddrToHostAndPort,
  truncateToSeconds,
} from '../messages/status/format.ts'
import {
  formatConnectionState,
  formatPeerStateInDetail,
  isUnresponsive,
} from '../messages/status/peer.ts'
import { formatRouteLookup, formatRouteState, formatWantedRoute } from '../messages/status/route.ts'
import type * as api from '../wire/proto/starling.ts'
import { colourize, formatLabelledRows, wrapText } from './layout.ts'
import { formatLeaseHolder } from './lease-text.ts'
import { resolveNodeOrContainer } from './resolve-name.ts'
import {
  type CommonOptions,
  callAndPrint,
  exitCode,
  mutatingCallTimeoutMs,
  printResult,
  reportFailure,
  withAgentClient,
} from './session.ts'

type Rows = readonly (readonly [label: string, text: string])[]

interface Options extends CommonOptions {
  readonly port?: Pick<api.ExplainPathRequest, 'port' | 'protocol'>
}

export async function explainCommand(
  target: string,
  destination: string | undefined,
  options: Options,
): Promise<number> {
  if (destination !== undefined) return explainPathBetween([target, destination], options)
  if (options.port)
    return reportFailure(
      options,
      'usage',
      '--port needs two ends: starling explain FROM TO --port PORT',
    )
  const address = parseAddress(target)
  if (address) {
    return callAndPrint(options, 'Explain', { address: address.text }, (answer) =>
      formatRows(addressRows(answer)),
    )
  }
  const prefix = parsePrefix(target)
  if (prefix) {
    return callAndPrint(options, 'ExplainPrefix', { prefix: prefix.text }, (answer) =>
      formatRows(prefixRows(answer)),
    )
  }
  const canonical = parseInterfaceAddress(target)?.prefix.text
  if (canonical)
    return reportFailure(options, 'usage', `${target} has host bits set: write ${canonical}`)
  if (!isName(target)) {
    const text = `${JSON.stringify(target)} is not an address, prefix or name`
    return reportFailure(options, 'usage', `${text}: starling peers lists the nodes`)
  }
  return withAgentClient(options, async (agent) => {
    const named = await resolveNodeOrContainer(agent, target, options.features)
    if ('code' in named) return reportFailure(options, named.code, named.message)
    if (named.node)
      return printResult(options, named.node, (answer) => formatRows(nodeRows(answer)))
    const [address = ''] = named.addresses
    const row = ['name', `${target} has ${named.addresses.join(' and ')}`] as const
    const answer = await agent.call('Explain', { address }, mutatingCallTimeoutMs)
    return printResult(options, answer, () => formatRows([row, ...addressRows(answer)]))
  })
}

/**
 * Explains the path between two endpoints, each an address or a name. If a name has several addresses, uses the first
 * pair that is of the same address family.
 */
async function explainPathBetween(endpoints: readonly string[], options: Options): Promise<number> {
  const wrong = endpoints.find((end) => !parseAddress(end) && !isName(end))
  if (wrong !== undefined) {
    const message = `${JSON.stringify(wrong)} is not an address or name: a path needs one at each end`
    return reportFailure(options, 'usage', message)
  }
  return withAgentClient(options, async (agent) => {
    const found: (readonly string[])[] = []
    for (const end of endpoints) {
      const address = parseAddress(end)
      const named = address
        ? { addresses: [address.text] }
        : await resolveNodeOrContainer(agent, end, options.features)
      if ('code' in named) return reportFailure(options, named.code, named.message)
      if (named.addresses.length === 0)
        return reportFailure(
          options,
          'unknown-address',
          `node ${end} has no address: starling explain ${end}`,
        )
      found.push(named.addresses)
    }
    const [sources = [], destinations = []] = found
    const pairs = sources.flatMap((from) => destinations.map((to) => ({ from, to })))
    const isOfOneFamily = ({ from, to }: Record<'from' | 'to', string>) =>
      from.includes(':') === to.includes(':')
    // Prefer a source and destination of the same address family. If there is no such pair, send a mixed IPv4/IPv6
    // pair, which the agent rejects with a suitable message.
    const [pair = { from: '', to: '' }] = [...pairs.filter(isOfOneFamily), ...pairs]
    return explainPath(agent, { ...pair, port: 0, protocol: '', ...options.port }, options)
  })
}

/**
 * Whether the text is a name rather than an address or prefix. Names contain no colon or slash, except in the form
 * NAMESPACE/POD.
 */
const isName = (text: string): boolean =>
  /^[a-z0-9-]+\/.*[a-z]/.test(text) || (text !== '' && !/[/:]|^[0-9.]+$/.test(text))

const formatRows = (rows: Rows): string => formatLabelledRows(rows).join('\n')

function addressRows(answer: api.ExplainResponse): Rows {
  const [winner, ...others] = answer.claims
  const { owner, kernel, translation } = answer
  if (translation) return [['address', `${answer.address}  is ${translation}`]]
  return [
    ['address', `${answer.address}  ${describeAddressUse(answer)}`],
    ['last', formatPreviousLease(answer)],
    ['subnet', winner ? claimText(winner) : 'no node claims it'],
    ...others.map((claim) => ['also', claimText(claim)] as const),
    ...announcerRows(answer.announcers),
    ['node', owner ? `${owner.name}: ${formatPeerSummary(owner)}` : ''],
    ['route', routeText(answer, winner)],
    ['kernel', kernel ? formatRouteLookup(kernel, answer.address) : ''],
  ]
}

export function prefixRows(answer: api.ExplainPrefixResponse): Rows {
  const { prefix, claims, announcers, routes, excludedBy, leftOut } = answer
  const shown = (all: number) => Math.min(all, maxRowsPerList)
  const more =
    leftOut +
    [claims, announcers, routes, excludedBy].reduce(
      (sum, { length }) => sum + length - shown(length),
      0,
    )
  const claimed = claims.slice(0, maxRowsPerList).map(claimText)
  return [
    ['prefix', prefix],
    ...(claimed.length > 0 ? claimed : ['no node claims any of it']).map(
      (text) => ['claimed', text] as const,
    ),
    ...announcerRows(announcers.slice(0, maxRowsPerList)),
    ...excludedBy
      .slice(0, maxRowsPerList)
      .map(({ prefix: own, name }) => ['excluded', `${own}: in other use on ${name}`] as const),
    ...routes
      .slice(0, maxRowsPerList)
      .map((route) => ['route', formatRouteInDetail(route)] as const),
    ['', more > 0 ? `and ${more} more: starling claims and starling routes list all` : ''],
  ]
}

const maxRowsPerList = 8

function nodeRows(answer: api.ExplainNodeResponse): Rows {
  const { peer, claims, routes, pools, exclusions, differences, incarnation, started } = answer
  const since = started === '' ? '' : `, up since ${truncateToSeconds(started)} by its own clock`
  return [
    ['node', `${peer.name}${peer.self ? ' (this node)' : ''}  ${peer.node}`],
    ['state', formatPeerSummary(peer)],
    ...(claims.length > 0 ? claims.map(claimText) : ['none']).map(
      (text) => ['subnet', text] as const,
    ),
    ['announced', peer.announced.join(', ')],
    ['next hop', peer.nextHops.join(', ') || 'none: nobody can route to it'],
    ...routes
      .slice(0, maxRowsPerList)
      .map((route) => ['route', formatRouteInDetail(route)] as const),
    ['pools', pools.join(', ')],
    ['excludes', exclusions.slice(0, maxRowsPerList).join(', ')],
    ['agent', `version ${peer.software}, incarnation ${incarnation}${since}`],
    ...differences.map((text) => ['differs', text] as const),
  ]
}

const announcerRows = (announcers: readonly api.AnnouncerInfo[]): Rows =>
  announcers.map(({ prefix, name }) => ['announced', `${prefix} by ${name}`])

/** Formats a peer's state, such as `connected, agrees, at 10.0.1.71:7871, version 0.5.0`. */
function formatPeerSummary(peer: api.PeerInfo): string {
  const state = formatPeerStateInDetail(peer, Date.now())
  if (peer.self) return state
  const connection = isUnresponsive(peer) ? [formatConnectionState(peer)] : []
  const address = peer.connected ? [`at ${multiaddrToHostAndPort(peer.address)}`] : []
  return [state, ...connection, ...address, `version ${peer.software}`].join(', ')
}

function describeAddressUse({
  state,
  lease,
  unanswered,
  claims,
  route,
}: api.ExplainResponse): string {
  const node = (route?.kind === 'kept' ? route.name : claims[0]?.name) ?? 'its node'
  switch (state) {
    case 'leased':
      return lease ? leaseText(lease) : 'is leased'
    case 'outside':
      return 'is in no subnet of the cluster'
    case 'free':
      return 'is free'
    case 'resting':
      return 'is free, and resting since its release'
    case 'network':
    case 'gateway':
    case 'broadcast':
      return `is the ${state} address of its subnet`
    default:
      return unanswered === ''
        ? `only ${node} knows who has it`
        : `only ${node} knows who has it, and cannot be asked: ${unanswered}`
  }
}

const leaseText = (lease: api.LeaseInfo): string =>
  `is held by ${formatLeaseHolder(lease)} since ${truncateToSeconds(lease.since)}${formatLeaseNames(lease) && `, for ${formatLeaseNames(lease)}`}${lease.standing === 'lost' ? `, and lost to a container of ${lease.lostTo}` : ''}`

const formatPreviousLease = ({ last, released }: api.ExplainResponse): string =>
  last ? `held by ${formatLeaseHolder(last)} until ${truncateToSeconds(released)}` : ''

const claimText = (claim: api.ClaimInfo): string =>
  `${claim.prefix} of ${claim.name}${claim.own ? ' (this node)' : ''}, ${describeClaim(claim, truncateToSeconds)}`

function routeText({ route }: api.ExplainResponse, winner: api.ClaimInfo | undefined): string {
  if (!route) return winner?.own ? 'on the bridge of this host' : 'no route of starling leads to it'
  const kept = route.kind === 'kept' ? `, kept by ${route.name} from before a partition healed` : ''
  return formatRouteInDetail(route, kept)
}

function formatRouteInDetail(route: api.RouteInfo, remark = ''): string {
  const { prefix, kernel, state, reason, mend: fix } = route
  const wanted = `${prefix} ${formatWantedRoute(route)}`.trimEnd()
  const alien = kernel && !kernel.owned ? ' (not ours)' : ''
  return `${wanted}, ${formatRouteState(state)}${alien}${remark}${reason && `: ${reason}`}${fix && ` -> ${fix}`}`
}

/** Traces a packet and its reply from host to host, and marks the first problem. */
async function explainPath(
  agent: ApiClient,
  request: api.ExplainPathRequest,
  options: CommonOptions,
): Promise<number> {
  const answer = await agent.call('ExplainPath', request, mutatingCallTimeoutMs)
  printResult(options, answer, () => pathText(answer).join('\n'))
  return answer.verdict === 'ok' ? exitCode.success : exitCode.failed
}

function pathText({
  from,
  to,
  hops,
  verdict,
  message,
  mend: fix,
}: api.ExplainPathResponse): string[] {
  const steps = hops.flatMap((hop) => hop.steps)
  const firstFailure = steps.find((step) => step.verdict === 'wrong')
  const lines = hops.flatMap((hop, index) => {
    const startsNewDirection = hop.direction !== hops[index - 1]?.direction
    const [start, end] = hop.direction === 'there' ? [from, to] : [to, from]
    const title = colourize('dim', `${hop.direction.padEnd(6)} ${start} -> ${end}`)
    return [...(startsNewDirection ? [title] : []), ...hopLines(hop, firstFailure)]
  })
  const mark = colourize(['bold', colours.get(verdict) ?? 'yellow'], verdict.toUpperCase())
  return [...lines, '', ...wrapText(`${mark}  `, `${message}${fix && ` -> ${fix}`}`)]
}

function hopLines(
  { name, steps, unanswered }: api.TraceHopInfo,
  firstFailure: api.TraceStepInfo | undefined,
): string[] {
  const title = `  ${colourize('bold', toPrintable(name))}`
  if (unanswered !== '') return [title, ...wrapText(`    ${'unknown'.padEnd(9)}`, unanswered)]
  return [
    title,
    ...steps.flatMap((step) => {
      const { verdict, message } = step
      // Mark the first failing step with `>`, so that it stands out without colours too.
      const mark = `${step === firstFailure ? '  > ' : '    '}${verdict.padEnd(9)}`
      return wrapText(colourize(colours.get(verdict), mark), message)
    }),
  ]
}

const colours: ReadonlyMap<string, 'red' | 'yellow' | 'green'> = new Map([
  ['ok', 'green'],
  ['wrong', 'red'],
  ['unknown', 'yellow'],
])
