/** Shows the explanation of an address, prefix or node. */

import type { ComponentChildren } from 'preact'
import { useEffect, useRef } from 'preact/hooks'
import {
  describeClaim,
  formatLiveness,
  multiaddrToHostAndPort,
} from '../../../messages/status/format.ts'
import {
  formatRouteLookup,
  formatRouteState,
  formatWantedRoute,
} from '../../../messages/status/route.ts'
import type * as api from '../../../wire/proto/starling.ts'
import { currentExplanation, type ExplanationState, showExplanation } from './explanation-state.ts'
import {
  describeAddress,
  formatCount,
  formatKernelRouteCell,
  formatLeaseHolder,
  formatLocalTime,
} from './format.ts'
import { HyperlinkToExplanation, PeerStateLabel } from './lists.tsx'
import { nodes, routes } from './subscription.ts'

export function SearchForm() {
  return (
    <search>
      <form
        onSubmit={(event) => {
          event.preventDefault()
          const field = event.currentTarget.elements.namedItem('of') as HTMLInputElement
          const of = field.value.trim()
          if (of !== '') showExplanation(of)
        }}
      >
        <label for="of">Explain</label>
        <input
          id="of"
          name="of"
          type="search"
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          placeholder="address, prefix or node"
        />
        <button type="submit">Explain</button>
      </form>
    </search>
  )
}

export function Explanation() {
  const { value } = currentExplanation
  const section = useRef<HTMLElement>(null)
  useEffect(() => {
    // Scroll to the result, because the click may have been far away on the page.
    if (value.kind !== 'nothing') section.current?.scrollIntoView({ block: 'nearest' })
  }, [value])
  return (
    <section ref={section} aria-labelledby="explained">
      <div class="head">
        <h2 id="explained">
          {value.kind === 'nothing' ? (
            'Explain'
          ) : value.kind === 'node' ? (
            'Node'
          ) : (
            <span class="mono">{value.of}</span>
          )}
        </h2>
        {'at' in value && <p>{`as of ${formatLocalTime(value.at)}`}</p>}
      </div>
      {/** Screen readers announce only this sentence, not the details below. */}
      <p role="status" class="answer">
        {summarySentence(value)}
      </p>
      <Facts value={value} />
    </section>
  )
}

function summarySentence(value: ExplanationState): string {
  switch (value.kind) {
    case 'nothing':
      return 'Search for an address, a prefix or a node, or choose a subnet on the map.'
    case 'asking':
      return `Asking about ${value.of} …`
    case 'problem':
      return value.problem
    case 'address':
      return describeAddress(value.answer)
    case 'prefix':
      return prefixText(value.answer)
    case 'node':
      return nodeText(value.nodes)
    default:
      return value satisfies never
  }
}

function prefixText({ prefix, claims, announcers, excludedBy }: api.ExplainPrefixResponse): string {
  const [winner] = claims
  if (claims.length > 1) return `${formatCount(claims.length, 'claim')} lie in ${prefix}.`
  if (winner) {
    const where = winner.prefix === prefix ? `${prefix} is` : `${prefix} lies in ${winner.prefix},`
    return `${where} claimed by ${winner.name}${winner.own ? ', this node' : ''}, ${winner.state}${livenessSuffix(winner)}.`
  }
  if (announcers[0]) return `${prefix} is announced by ${announcers[0].name}.`
  if (excludedBy[0])
    return `${prefix} is excluded: the host of ${excludedBy[0].name} uses it itself.`
  return `Nobody claims ${prefix}.`
}

/** Returns a suffix such as `; host down` if the claim's node is not alive. */
function livenessSuffix({ node, own }: api.ClaimInfo): string {
  const liveness = own ? 'alive' : (nodes.value.get(node)?.liveness ?? 'alive')
  return liveness === 'alive' ? '' : `; ${formatLiveness(liveness)}`
}

function nodeText(ids: readonly string[]): string {
  const peers = ids.flatMap((id) => nodes.value.get(id) ?? [])
  const [peer] = peers
  if (!peer) return 'It has left.'
  if (peers.length > 1) return `${peers.length} nodes are called ${peer.name}.`
  const has = peer.subnets.length === 0 ? 'has no subnet' : `has ${peer.subnets.join(' and ')}`
  const is = peer.self ? 'this node' : formatLiveness(peer.liveness)
  return `${peer.name} is ${is} and ${has}.`
}

function Facts({ value }: { readonly value: ExplanationState }) {
  switch (value.kind) {
    case 'address':
      return value.answer.translation ? null : <AddressFacts answer={value.answer} />
    case 'prefix':
      return (
        <dl>
          {value.answer.claims.map((claim) => (
            <ClaimFact key={`${claim.prefix} ${claim.node}`} claim={claim} />
          ))}
          {value.answer.announcers.map(announcerFact)}
          {value.answer.routes.map((route) => (
            <RouteFact key={`${route.prefix} ${route.node}`} route={route} />
          ))}
          {value.answer.excludedBy.map(({ prefix, name }) => (
            <Fact key={`${prefix} ${name}`} term="Excluded">
              <span class="mono">{prefix}</span> by {name}
            </Fact>
          ))}
        </dl>
      )
    case 'node':
      return value.nodes.map((id) => {
        const peer = nodes.value.get(id)
        return peer && <NodeFacts key={id} peer={peer} />
      })
    default:
      return null
  }
}

function Fact({ term, children }: { readonly term: string; readonly children: ComponentChildren }) {
  return (
    <div>
      <dt>{term}</dt>
      <dd>{children}</dd>
    </div>
  )
}

function AddressFacts({ answer }: { readonly answer: api.ExplainResponse }) {
  const { address, claims, announcers, owner, route, kernel, last, released, lease } = answer
  return (
    <dl>
      {lease && (
        <Fact term="Lease">
          {formatLeaseHolder(lease)}, interface {lease.interface || '–'}
          {lease.standing === 'lost' && `, lost to a container of ${lease.lostTo}`}
        </Fact>
      )}
      {last && (
        <Fact term="Last">{`${formatLeaseHolder(last)} until ${formatLocalTime(released)}`}</Fact>
      )}
      {claims.map((claim) => (
        <ClaimFact key={`${claim.prefix} ${claim.node}`} claim={claim} />
      ))}
      {announcers.map(announcerFact)}
      {owner && (
        <Fact term="Node">
          <HyperlinkToExplanation of={owner.node}>{owner.name}</HyperlinkToExplanation>:{' '}
          <PeerStateLabel peer={owner} />
        </Fact>
      )}
      {route ? (
        <RouteFact route={route} />
      ) : (
        <Fact term="Route">
          {claims[0]?.own ? 'on the bridge of this host' : 'no route of starling leads to it'}
        </Fact>
      )}
      {kernel && <Fact term="Kernel">{formatRouteLookup(kernel, address)}</Fact>}
    </dl>
  )
}

const announcerFact = ({ prefix, name, node }: api.AnnouncerInfo) => (
  <Fact key={`${prefix} ${node}`} term="Announced">
    <span class="mono">{prefix}</span> by{' '}
    <HyperlinkToExplanation of={node}>{name}</HyperlinkToExplanation>
  </Fact>
)

function ClaimFact({ claim }: { readonly claim: api.ClaimInfo }) {
  const { prefix, node, name, own, standing } = claim
  return (
    <Fact term={standing === 'winner' ? 'Subnet' : 'Also'}>
      <HyperlinkToExplanation of={prefix} /> of{' '}
      <HyperlinkToExplanation of={node}>{name || node}</HyperlinkToExplanation>
      {own && ' (this node)'}, {describeClaim(claim, formatLocalTime)}
    </Fact>
  )
}

function RouteFact({ route }: { readonly route: api.RouteInfo }) {
  return (
    <Fact term="Route">
      <span class="mono">{`${route.prefix} ${formatWantedRoute(route) || '–'}`}</span>
      {`, ${formatRouteState(route.state)}`}
      {route.kernel && route.state !== 'installed' && (
        <>
          ; kernel: <span class="mono">{formatKernelRouteCell(route)}</span>
        </>
      )}
      {route.reason !== '' && `: ${route.reason}`}
      {route.mend !== '' && ` → ${route.mend}`}
    </Fact>
  )
}

function NodeFacts({ peer }: { readonly peer: api.PeerInfo }) {
  const own = [...routes.value.values()].filter(({ node }) => node === peer.node)
  return (
    <dl>
      <Fact term="Name">{peer.name}</Fact>
      <Fact term="State">
        <PeerStateLabel peer={peer} />
      </Fact>
      {peer.subnets.map((subnet) => (
        <Fact key={subnet} term="Subnet">
          <HyperlinkToExplanation of={subnet} />
        </Fact>
      ))}
      {peer.announced.length > 0 && (
        <Fact term="Announces">
          <span class="mono">{peer.announced.join(' ')}</span>
        </Fact>
      )}
      <Fact term="Next hop">
        <span class="mono">{peer.nextHops.join(' ') || '–'}</span>
      </Fact>
      {peer.address !== '' && (
        <Fact term="Connected">
          <span class="mono">{multiaddrToHostAndPort(peer.address)}</span>
        </Fact>
      )}
      {own.map((route) => (
        <RouteFact key={route.prefix} route={route} />
      ))}
      <Fact term="Version">{peer.software}</Fact>
      <Fact term="Id">
        <span class="mono id">{peer.node}</span>
      </Fact>
    </dl>
  )
}
