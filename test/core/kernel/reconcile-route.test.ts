/** Compares reconciliation with a model of a kernel: the result, what stays untouched, and how few changes it takes. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { prefix } from '../../../src/core/ip/prefix.ts'
import { FibView, routeKeyString } from '../../../src/core/kernel/fib-view.ts'
import {
  isSameRouteTarget,
  type ReconcileOptions,
  reconcileRoute,
  type WantedRoute,
} from '../../../src/core/kernel/reconcile-route.ts'
import type {
  KernelRoute,
  RouteChange,
  RouteKey,
  RouteTarget,
} from '../../../src/core/kernel/route.ts'
import { fc } from '../../seed.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../fixtures.ts'

/** Few keys and few targets, so that wanted and existing routes often collide. */
const key: fc.Arbitrary<RouteKey> = fc.record({
  prefix: fc
    .integer({ min: 0, max: 9 })
    .map((index) =>
      prefix(4, parsePrefixOrThrow('172.16.0.0/12').first + (BigInt(index) << 10n), 22),
    ),
  metric: fc.constantFrom(0, 0, 100),
})

const ourTarget: fc.Arbitrary<RouteTarget> = fc.oneof(
  fc.record({
    type: fc.constant('via' as const),
    nextHop: fc.constantFrom('10.0.1.1', '10.0.1.2').map(parseAddressOrThrow),
    ifindex: fc.constantFrom(2, 3),
  }),
  fc.constant({ type: 'unreachable' as const }),
)

const anyTarget = fc.oneof(
  ourTarget,
  fc.record({
    type: fc.constant('other' as const),
    ifindex: fc.constantFrom(undefined, 2),
    text: fc.constant(''),
  }),
)

const rib: fc.Arbitrary<WantedRoute[]> = fc.uniqueArray(
  fc.tuple(key, ourTarget).map(([at, target]) => ({ ...at, target })),
  { maxLength: 12, selector: routeKeyString },
)

/** A kernel has one route per key. */
const fib: fc.Arbitrary<KernelRoute[]> = fc.uniqueArray(
  fc.tuple(key, anyTarget, fc.boolean()).map(([at, target, owned]) => ({ ...at, target, owned })),
  { maxLength: 12, selector: routeKeyString },
)

function reconcile(
  rib: readonly WantedRoute[],
  view: FibView,
  options: ReconcileOptions,
): RouteChange[] {
  const wanted = new Map(rib.map((route) => [routeKeyString(route), route]))
  const keys = new Map([...rib, ...view.allOwned()].map((route) => [routeKeyString(route), route]))
  return [...keys].flatMap(([text, at]) => reconcileRoute(at, wanted.get(text), view, options))
}

/** Refuses what a kernel refuses. Here, a refusal means a needless change. */
class ModelKernel {
  readonly routes: Map<string, KernelRoute>

  constructor(routes: readonly KernelRoute[]) {
    this.routes = new Map(routes.map((route) => [routeKeyString(route), route]))
  }

  apply(changes: readonly RouteChange[]): void {
    for (const change of changes) {
      const text = routeKeyString(change.key)
      const found = this.routes.get(text)
      if (change.type === 'remove') {
        assert.ok(found?.owned, `removed ${text}, which is not ours`)
        this.routes.delete(text)
      } else {
        assert.equal(found, undefined, `added ${text} over another route`)
        this.routes.set(text, { ...change.key, target: change.target, owned: true })
      }
    }
  }

  get view(): FibView {
    return FibView.fromRoutes(this.routes.values())
  }
}

const allowed = { removals: 'allowed' } as const
const held = { removals: 'held' } as const

const linesOf = (routes: Iterable<RouteKey & { target: RouteTarget }>) =>
  [...routes]
    .map(({ target, ...at }) =>
      target.type === 'via'
        ? `${routeKeyString(at)} via ${target.nextHop.text} ${target.ifindex}`
        : `${routeKeyString(at)} ${target.type}`,
    )
    .sort()

describe('reconciling', () => {
  it('makes the owned routes equal the wanted ones, unless an alien is in the way', () => {
    fc.assert(
      fc.property(rib, fib, (wanted, routes) => {
        const kernel = new ModelKernel(routes)
        kernel.apply(reconcile(wanted, kernel.view, allowed))
        const aliens = new Set(routes.filter(({ owned }) => !owned).map(routeKeyString))
        assert.deepEqual(
          linesOf([...kernel.routes.values()].filter(({ owned }) => owned)),
          linesOf(wanted.filter((route) => !aliens.has(routeKeyString(route)))),
        )
      }),
    )
  })

  it('touches no alien route', () => {
    fc.assert(
      fc.property(rib, fib, (wanted, routes) => {
        const kernel = new ModelKernel(routes)
        kernel.apply(reconcile(wanted, kernel.view, allowed))
        for (const alien of routes.filter(({ owned }) => !owned)) {
          assert.equal(kernel.routes.get(routeKeyString(alien)), alien)
        }
      }),
    )
  })

  it('has nothing left to do the second time', () => {
    fc.assert(
      fc.property(rib, fib, (wanted, routes) => {
        const kernel = new ModelKernel(routes)
        kernel.apply(reconcile(wanted, kernel.view, allowed))
        assert.deepEqual(reconcile(wanted, kernel.view, allowed), [])
      }),
    )
  })

  it('makes no unnecessary changes', () => {
    fc.assert(
      fc.property(rib, fib, (wanted, routes) => {
        const wants = new Map(wanted.map((route) => [routeKeyString(route), route]))
        const has = new Map(routes.map((route) => [routeKeyString(route), route]))
        let fewest = 0
        for (const text of new Set([...wants.keys(), ...has.keys()])) {
          const want = wants.get(text)
          const have = has.get(text)
          const isRight = want && have?.owned && isSameRouteTarget(have.target, want.target)
          if (isRight || (have && !have.owned)) continue
          fewest += (have ? 1 : 0) + (want ? 1 : 0)
        }
        assert.equal(reconcile(wanted, FibView.fromRoutes(routes), allowed).length, fewest)
      }),
    )
  })

  it('before in-sync adds what is missing, and neither removes nor replaces anything', () => {
    fc.assert(
      fc.property(rib, fib, (wanted, routes) => {
        const kernel = new ModelKernel(routes)
        const changes = reconcile(wanted, kernel.view, held)
        assert.ok(changes.every(({ type }) => type === 'add'))
        kernel.apply(changes)
        for (const route of routes) assert.equal(kernel.routes.get(routeKeyString(route)), route)
        for (const route of wanted) assert.ok(kernel.routes.has(routeKeyString(route)))
      }),
    )
  })
})

describe('the view of the kernel', () => {
  it('finds the aliens that overlap a prefix, and forgets removed ones', () => {
    fc.assert(
      fc.property(fib, key, (routes, { prefix: asked }) => {
        const view = FibView.fromRoutes(routes)
        const aliens = routes.filter((r) => !r.owned && r.prefix.text === asked.text)
        assert.deepEqual(linesOf(view.aliensOverlapping(asked)), linesOf(aliens))
        for (const route of routes) view.drop(route)
        assert.deepEqual([...view.allOwned()], [])
        assert.deepEqual([...view.aliensOverlapping(parsePrefixOrThrow('0.0.0.0/0'))], [])
      }),
    )
  })

  it('distinguishes an owned and an alien route to one prefix', () => {
    const at = {
      prefix: parsePrefixOrThrow('172.16.0.0/22'),
      target: { type: 'unreachable' as const },
    }
    const view = FibView.fromRoutes([
      { ...at, metric: 0, owned: true },
      { ...at, metric: 5, owned: false },
    ])
    assert.equal(view.ownedRoute({ ...at, metric: 0 })?.owned, true)
    assert.equal(view.findAlienRoute({ ...at, metric: 0 }), undefined)
    assert.equal(view.findAlienRoute({ ...at, metric: 5 })?.owned, false)
    view.drop({ ...at, metric: 0, owned: false })
    assert.ok(view.ownedRoute({ ...at, metric: 0 }), 'dropped as alien what is owned')
  })
})
