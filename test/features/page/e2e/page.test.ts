/**
 * Tests the page in a real browser with real agents: its contents, accessibility, and that it loads nothing from
 * elsewhere.
 */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { test } from 'node:test'
import axe from 'axe-core'
import type { Page } from 'playwright-core'
import { startAgentWithDns } from '../../../../simulations/lab/dns.ts'
import { PortForwarder } from '../../../../simulations/lab/forward.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { hilbertPointAt } from '../../../../src/features/page/browser/hilbert.ts'
import {
  addressesLeasedTo,
  runShellCommand,
  startHosts,
  subnetOf,
  until,
  waitUntilReady,
  withLab,
} from '../../../e2e/lab.ts'
import { accessibilityViolations, collectPageErrors, launchBrowser } from '../browser.ts'

const port = 7_880

test("the page shows the cluster's changes to everybody, and loads nothing from elsewhere", async (t) => {
  await withLab('page', async (lab) => {
    const options = ['--ui-listen', `127.0.0.1:${port}`, '--watch-ms', '250']
    const hosts = await startHosts(lab, 3, options)
    const [h1, h2, h3] = hosts as [LabHost, LabHost, LabHost]
    const forward = await PortForwarder.start(h1.namespace, port)
    const browser = await launchBrowser()
    try {
      const origin = `http://127.0.0.1:${forward.port}`
      const context = await browser.newContext({ colorScheme: 'light' })
      await context.addInitScript(axe.source)
      const page = await context.newPage()
      page.setDefaultTimeout(20_000)
      const faults = collectPageErrors(page, origin)
      let subnets: readonly string[] = []

      await t.test('claims appear while the page is open', async () => {
        await h1.waitForNote('claim-confirmed')
        await page.goto(`${origin}/`)
        await waitUntilReady(hosts)
        subnets = await Promise.all(hosts.map(subnetOf))
        await legend(page, 'this node', 1)
        await legend(page, 'confirmed', 2)
        await page.locator('.verdict').getByText('OK h1 has').waitFor()
        for (const { name } of hosts)
          await page.getByRole('link', { name, exact: true }).first().waitFor()
        const headings = await page.getByRole('heading', { level: 2 }).allTextContents()
        assert.deepEqual(headings.slice(0, 2), ['Health', 'Nodes'])
        await page.getByText('all 3 hosts are well').waitFor()
        await page.getByRole('cell', { name: `direct to ${h2.address}, works` }).waitFor()
        assert.match(await page.title(), /^✓ h1 · starling$/)
      })

      await t.test('an address is explained, by asking the node that has it', async () => {
        const { exitCode, stderr } = await h2.cli('ip', 'allocate', 'web-1')
        assert.equal(exitCode, 0, stderr)
        const [address = ''] = await addressesLeasedTo(h2, 'web-1')
        await search(page, address)
        await page.getByText(new RegExp(`${address} +is held by .*web-1`)).waitFor()
        assert.match(page.url(), new RegExp(`#${address}$`))
      })

      await t.test('prefixes, a node and unknown input get the answer of the command', async () => {
        const half = String(subnets[1]).replace('/22', '/23')
        for (const subject of [half, '172.16.0.0/20', '172.16.0.1/22', '<b>nonsense</b>'])
          await assertSameAnswer(page, h1, subject)
        await search(page, '--help')
        await page.getByText('no node is named --help').waitFor()
        await search(page, 'h3')
        await page.locator('.answer').getByText(`${subnets[2]} of h3`).waitFor()
      })

      await t.test("another host's problem changes the headline", async () => {
        const route = `${subnets[2]} via 10.0.1.99`
        await runShellCommand(h2, `ip route prepend ${route}`)
        await page.locator('.verdict').getByText('Not all well').waitFor()
        assert.doesNotMatch(await page.title(), /✓/)
        await runShellCommand(h2, `ip route del ${route}`)
        await page.locator('.verdict.good').waitFor()
      })

      await t.test('the page works in seven tabs', async () => {
        const tabs = await Promise.all(Array.from({ length: 6 }, () => context.newPage()))
        for (const tab of tabs) await tab.goto(`${origin}/`)
        for (const tab of tabs) await tab.getByText('all 3 hosts are well').waitFor()
        await assertSameAnswer(page, h1, String(subnets[2]))
        for (const tab of tabs) await tab.close()
      })

      await t.test('a frozen agent or a stalled tunnel makes the verdict unknown', async () => {
        using tunnel = await startTunnel(forward.port)
        const tab = await (
          await browser.newContext({ viewport: { width: 900, height: 400 } })
        ).newPage()
        await tab.goto(`http://127.0.0.1:${tunnel.port}/`)
        for (const [stall, resume] of [
          [tunnel.stall, tunnel.resume],
          [
            () => process.kill(Number(h1.agentPid), 'SIGSTOP'),
            () => process.kill(Number(h1.agentPid), 'SIGCONT'),
          ],
        ] as const) {
          await tab.locator('.verdict.good').waitFor()
          await tab.evaluate('scrollTo(0, document.body.scrollHeight)')
          stall()
          try {
            await tab.locator('.verdict.unknown').waitFor()
            assert.match(await tab.title(), /^\? h1/)
            const box = await tab.getByText('No word from the agent since').boundingBox()
            assert.ok(box && box.y >= 0 && box.y < 400, 'the notice is in view')
          } finally {
            resume()
          }
        }
        await tab.locator('.verdict.good').waitFor()
        await tab.close()
      })

      await t.test('the map can be used by keyboard and with a screen reader', async () => {
        await page.getByRole('button', { name: 'Skip to the map' }).press('Enter')
        await page.getByRole('status').getByText(`${subnets[0]}, this node, h1`).waitFor()
        // Any of the hosts may have the lowest subnet.
        await page.keyboard.press('Home')
        for (let at = 0; at < indexOf(subnets[1]); at += 1) await page.keyboard.press('PageDown')
        await page.getByRole('status').getByText(`${subnets[1]}, confirmed, h2`).waitFor()
        const [cursor, cell] = await Promise.all([
          page.locator('.cursor').boundingBox(),
          cellBox(page, indexOf(subnets[1])),
        ])
        assert.ok(cursor)
        for (const side of ['x', 'y', 'width'] as const)
          assert.ok(Math.abs(cursor[side] - cell[side]) < 1, `${side} of the cursor`)
        await page.keyboard.press('Enter')
        await page.locator('.answer').getByText(`${subnets[1]} of h2, confirmed`).waitFor()
      })

      await t.test('a killed host turns red, and a text says so', async () => {
        const red = await colour(page, 'bad')
        assert.notEqual(await corner(page, indexOf(subnets[2])), red)
        await h3.disconnect()
        await h3.stopAgent('SIGKILL')
        await legend(page, 'host down', 1)
        await until('it is red', async () => (await corner(page, indexOf(subnets[2]))) === red)
        await page.getByText('host h3 does not answer').first().waitFor()
        await page.getByRole('cell', { name: /^host down/ }).waitFor()
        await search(page, 'h3')
        await page
          .locator('.answer')
          .getByText(/^host down/)
          .waitFor()
        await page.locator('.verdict').getByText('Not all well').waitFor()
        await page.getByRole('row', { name: /^h3 unknown / }).waitFor()
      })

      await page.getByText('The map as a table').click()
      for (const colorScheme of ['light', 'dark'] as const) {
        await t.test(`the page is accessible in ${colorScheme} mode`, async () => {
          await page.emulateMedia({ colorScheme })
          assert.deepEqual(await accessibilityViolations(page), [])
        })
      }

      await t.test('a phone shows all of it, and nothing is cut off', async () => {
        await page.setViewportSize({ width: 390, height: 844 })
        const width = () => page.evaluate('document.documentElement.scrollWidth')
        await until('the page is as wide as the phone', async () => (await width()) === 390)
        const clipped = `[...document.querySelectorAll('.scroll, td, td > div')].filter((each) => each.scrollWidth > each.clientWidth + 1).length`
        assert.equal(await page.evaluate(clipped), 0)
        const nodes = page.getByRole('group', { name: 'Nodes' })
        await nodes.getByRole('link', { name: String(subnets[1]) }).waitFor()
        await page.evaluate('scrollTo(0, 0)')
        await search(page, 'h2')
        const answer = page.locator('.answer').getByText(/^h2 +12D3/)
        await until(
          'the answer is in view',
          async () => ((await answer.boundingBox())?.y ?? 844) < 844,
        )
        assert.deepEqual(await accessibilityViolations(page), [])
      })

      assert.deepEqual(faults, [], 'nothing was blocked, thrown, or asked for elsewhere')

      await t.test(
        'the page reports an agent that ends, and finds it again by itself',
        async () => {
          assert.equal(await page.getByRole('region', { name: 'Names' }).count(), 0)
          await h1.stopAgent()
          await page.getByText('No word from the agent since').waitFor()
          await startAgentWithDns(h1, ['--seed', h2.address, '--seed', h3.address, ...options])
          await page.getByText('No word from the agent since').waitFor({ state: 'hidden' })
          await legend(page, 'this node', 1)
          const down = page.getByRole('listitem').filter({ hasText: 'host h3 does not answer' })
          await down.getByRole('listitem').filter({ hasText: 'seed-unreachable' }).waitFor()
        },
      )

      await t.test('with dns, the names of containers appear and can be filtered', async () => {
        const names = page.getByRole('region', { name: 'Names' })
        for (const name of ['db', 'cache']) {
          const { leases } = await h1.callApi('AllocateLease', { id: name, name })
          await names.getByRole('row', { name: `${name} ${leases[0]?.address} h1` }).waitFor()
        }
        await search(page, 'db')
        await page
          .locator('.answer')
          .getByText(/^db has 172/)
          .waitFor()
        await names.getByRole('searchbox').fill('cac')
        await names.getByRole('cell', { name: 'db', exact: true }).waitFor({ state: 'hidden' })
        await names.getByRole('cell', { name: 'cache' }).waitFor()
        assert.deepEqual(await accessibilityViolations(page), [])
      })
    } finally {
      await browser.close()
      await forward.stop()
    }
  })
})

/** Returns the position of a subnet in the default pool. */
const indexOf = (subnet = ''): number => Number(subnet.split('.')[2]) / 4

async function search(page: Page, of: string): Promise<void> {
  const field = page.getByRole('searchbox', { name: 'Explain' })
  await field.fill(of)
  await field.press('Enter')
}

async function assertSameAnswer(page: Page, host: LabHost, subject: string): Promise<void> {
  const { stdout, stderr } = await host.cli('explain', subject)
  const squeeze = (text: string) => text.replace(/^starling: |\s/g, '')
  await search(page, subject)
  await page.getByRole('heading', { name: subject }).waitFor()
  await page.getByText(/^as of /).waitFor()
  assert.equal(squeeze(`${await page.locator('.answer').textContent()}`), squeeze(stdout + stderr))
}

/** Stands for `ssh -L` on a link that stops: the connections stay open, and nothing passes. */
async function startTunnel(to: number) {
  const sockets: Socket[] = []
  let isStalled = false
  const server = createServer((near) => {
    const far = connect(to, '127.0.0.1')
    for (const [from, onto] of [
      [near, far],
      [far, near],
    ] as const) {
      from
        .on('data', (chunk) => onto.write(chunk))
        .on('close', () => onto.destroy())
        .on('error', () => onto.destroy())
      if (isStalled) from.pause()
      sockets.push(from)
    }
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const setStalled = (value: boolean) => () => {
    isStalled = value
    for (const socket of sockets) socket[value ? 'pause' : 'resume']()
  }
  return {
    port: (server.address() as AddressInfo).port,
    stall: setStalled(true),
    resume: setStalled(false),
    [Symbol.dispose]() {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}

async function legend(page: Page, state: string, count: number): Promise<void> {
  const items = page.getByRole('list', { name: 'Cells by state' }).getByRole('listitem')
  await items.filter({ hasText: new RegExp(`^${state} ${count}$`) }).waitFor()
}

/** Returns a colour in the form of `rgb()`. */
async function colour(page: Page, name: string): Promise<string> {
  return String(
    await page.evaluate(`(() => {
      const probe = document.body.appendChild(document.createElement('i'))
      probe.style.color = 'var(--${name})'
      const { color } = getComputedStyle(probe)
      probe.remove()
      return color
    })()`),
  )
}

/** Returns where a cell lies on the screen, in the smallest map. */
async function cellBox(page: Page, index: number) {
  const box = await page.locator('.map canvas').boundingBox()
  assert.ok(box)
  const side = box.width / 8
  const { x, y } = hilbertPointAt(index, 5)
  return { x: box.x + x * side, y: box.y + y * side, width: side }
}

/** Returns the colour of a pixel in the corner of that cell. */
async function corner(page: Page, index: number): Promise<string> {
  const { x, y } = hilbertPointAt(index, 5)
  return String(
    await page.evaluate(`(() => {
      const canvas = document.querySelector('.map canvas')
      const side = canvas.width / 8
      const [r, g, b] = canvas.getContext('2d').getImageData(${x} * side + 1, ${y} * side + 1, 1, 1).data
      return 'rgb(' + [r, g, b].join(', ') + ')'
    })()`),
  )
}
