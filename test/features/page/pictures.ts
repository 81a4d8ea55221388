/**
 * `node test/features/page/pictures.ts` regenerates the screenshots in docs/guides/monitoring.md. Given a directory, it
 * writes extra screenshots there instead: other screen sizes, and very small and very large clusters.
 */

import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { buildPage } from '../../../packaging/page.ts'
import { toClusterHealthResponse } from '../../../src/api/cluster-health.ts'
import { explainPrefix } from '../../../src/api/explain-node.ts'
import { toEventInfo } from '../../../src/api/status-response.ts'
import { prefixRows } from '../../../src/cli/explain.ts'
import type { Liveness } from '../../../src/core/liveness/failure-report-store.ts'
import type { NodeHealth } from '../../../src/core/vocabulary/health.ts'
import type { LogNote } from '../../../src/core/vocabulary/note.ts'
import type { AgentView, NodeView, RouteView } from '../../../src/core/vocabulary/view.ts'
import { serveWebPage } from '../../../src/features/page/server.ts'
import { createSnapshotBuilder } from '../../../src/features/page/snapshot.ts'
import { messageCatalogue } from '../../all-features.ts'
import { defaultPool, fakeNodeId, makeClusterView } from '../../cli/cluster-view.ts'
import {
  fakeContainerNamesView,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  realClock,
} from '../../cli/fake-agent.ts'
import { launchBrowser } from './browser.ts'

const port = 17_872
const origin = `http://127.0.0.1:${port}`
const links = new Map([[1, 'eth0']])

const down: ReadonlyMap<number, Liveness> = new Map([
  [17, 'host-down'],
  [29, 'agent-down'],
  [41, 'suspect'],
])
const commonViewOptions = {
  liveness: down,
  tentative: [63],
  leaving: [44],
  excluded: ['172.17.0.0/16'],
}
const containers = ['db', 'web', 'cache'].map((service, at) => ({
  names: [`shop-${service}-1`, `${service}.shop`],
  addresses: [parseAddressOrThrow(`172.16.${4 * at}.9`)],
  node: fakeNodeId(at),
}))
const viewWith64Nodes = withSampleProblems(makeClusterView({ nodes: 64, ...commonViewOptions }))
const contestedViewOptions = { ...commonViewOptions, contested: [77, 300] }
const viewWith1024Nodes = withSampleProblems(
  makeClusterView({ nodes: 1_024, ...contestedViewOptions, excluded: [] }),
)
const pool4096 = { prefix: defaultPool.prefix, subnetLength: 24 }
const viewWith3000Nodes = withSampleProblems(
  makeClusterView({ nodes: 3_000, pool: pool4096, ...contestedViewOptions, excluded: [] }),
)

const notes: readonly LogNote[] = [
  { code: 'in-sync', by: 'peer' },
  { code: 'claim-confirmed', prefix: '172.16.0.0/22', afterMs: 2_004 },
  { code: 'routes-written', added: 63, removed: 0 },
  { code: 'node-joined', node: fakeNodeId(63), name: 'node-63' },
  downNote(29, 'agent-down'),
  downNote(17, 'host-down'),
]

function downNote(index: number, state: 'host-down' | 'agent-down') {
  const by = ['node-7', 'node-9', 'node-12']
  return { code: 'node-down', node: fakeNodeId(index), name: `node-${index}`, state, by } as const
}

/** Adds a missing route, two nodes that are down and some container names to a view. */
function withSampleProblems(view: AgentView): AgentView {
  const routes = view.routes.map(
    (route, index): RouteView =>
      index === 30 && route.origin ? { ...route, state: 'missing', kernel: undefined } : route,
  )
  return {
    ...view,
    cluster: 'production',
    routes,
    convergence: { ...view.convergence, kernelEqual: false, converged: false },
    problems: [downNote(17, 'host-down'), downNote(29, 'agent-down')],
    kept: [],
    names: { ...fakeContainerNamesView, all: () => containers },
  }
}

function healthOf({ record, liveness, self }: NodeView, view: AgentView): NodeHealth {
  const { origin: node, name, software } = record
  if (liveness !== 'alive' && liveness !== 'suspect')
    return { node, name, software, report: liveness }
  const well = { ...view.convergence, kernelEqual: true, converged: true }
  const convergence = self ? view.convergence : well
  return {
    node,
    name,
    software,
    report: { node, query: '', convergence, problems: [], problemCount: 0 },
  }
}

async function withServedPage(view: AgentView, action: () => Promise<void>): Promise<void> {
  const page = await serveWebPage({
    endpoint: { host: '127.0.0.1', port, names: [], tls: undefined },
    createSnapshotter: () => () =>
      createSnapshotBuilder(messageCatalogue.describe)(view, { links, inabilities: [] }),
    formatEvent: (noted) => toEventInfo(noted, messageCatalogue.describe),
    recent: () => notes.map((note) => ({ note, timeMs: Date.now() })),
    watch: () => () => undefined,
    explain: async (prefix) => ({
      rows: prefixRows(explainPrefix(view, parsePrefixOrThrow(prefix), links)).filter(
        ([, text]) => text,
      ),
    }),
    health: async () => toClusterHealthResponse(view.nodes.map((node) => healthOf(node, view))),
    clock: realClock,
    wallMs: Date.now,
    onError: (thrown) => console.error(thrown),
  })
  try {
    await action()
  } finally {
    await page.close()
  }
}

async function open(page: Page): Promise<void> {
  await page.goto(`${origin}/#172.16.68.0%2F22`)
  await page.locator('.answer').filter({ hasText: 'claim' }).waitFor()
  await page.locator('.verdict:not(.unknown)').waitFor()
  await page.getByText('asking all hosts').waitFor({ state: 'hidden' })
  await page.evaluate('scrollTo(0, 0)')
}

const [directory] = process.argv.slice(2)
await buildPage(join(import.meta.dirname, '../../..'))
const browser = await launchBrowser()
try {
  const takeScreenshot = async (
    path: string,
    options: { width: number; height: number; colorScheme?: 'dark' | 'light'; fullPage?: boolean },
  ): Promise<void> => {
    const { width, height, colorScheme = 'light', fullPage = false } = options
    const page = await browser.newPage({ viewport: { width, height }, colorScheme })
    await open(page)
    await page.screenshot({ path, fullPage })
    await page.close()
    console.log(path)
  }
  const wide = { width: 1_120, height: 1_000 }
  await withServedPage(viewWith64Nodes, async () => {
    if (directory === undefined) {
      const docs = join(import.meta.dirname, '../../../docs/images')
      for (const colorScheme of ['light', 'dark'] as const)
        await takeScreenshot(join(docs, `page-${colorScheme}.png`), { ...wide, colorScheme })
      return
    }
    await takeScreenshot(join(directory, 'light.png'), { ...wide, fullPage: true })
    await takeScreenshot(join(directory, 'dark.png'), {
      ...wide,
      fullPage: true,
      colorScheme: 'dark',
    })
    await takeScreenshot(join(directory, 'phone.png'), { width: 390, height: 844, fullPage: true })
    await takeScreenshot(join(directory, 'huge.png'), { width: 2_560, height: 1_400 })
  })
  if (directory !== undefined) {
    await withServedPage(makeClusterView({ nodes: 4 }), () =>
      takeScreenshot(join(directory, '4.png'), wide),
    )
    await withServedPage(viewWith1024Nodes, () => takeScreenshot(join(directory, '1024.png'), wide))
    await withServedPage(viewWith3000Nodes, () =>
      takeScreenshot(join(directory, '4096.png'), { ...wide, colorScheme: 'dark' }),
    )
  }
} finally {
  await browser.close()
}
