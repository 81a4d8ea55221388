/** Watches a service on the page, in a real browser. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import axe from 'axe-core'
import { PortForwarder } from '../../../../simulations/lab/forward.ts'
import { waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { accessibilityViolations, collectPageErrors, launchBrowser } from '../../page/browser.ts'
import {
  labelForAutomaticServiceAddress,
  startServiceContainer,
  waitForBackends,
} from '../../services/containers.ts'

const port = 7_880

test('the page follows a service, and explains its address', () =>
  withLab('served-page', async (lab) => {
    const host = await lab.addHost()
    await host.startAgent(['--ui-listen', `127.0.0.1:${port}`])
    await waitUntilReady([host])
    const forward = await PortForwarder.start(host.namespace, port)
    const browser = await launchBrowser()
    try {
      const origin = `http://127.0.0.1:${forward.port}`
      const page = await browser.newPage()
      await page.addInitScript(axe.source)
      const faults = collectPageErrors(page, origin)
      await page.goto(origin)
      await page.locator('.verdict').getByText('OK h1 has').waitFor()
      const services = page.getByRole('region', { name: 'Services' }).first()
      assert.equal(await services.count(), 0)

      const labels = `${labelForAutomaticServiceAddress};starling.check=8080`
      const api = await startServiceContainer(host, { name: 'a', service: 'api.shop', labels })
      const [address = ''] = await waitForBackends([host], 'api.shop', 1)
      await services.getByRole('row', { name: `api.shop ${address} 1 of 1` }).waitFor()
      await services.getByRole('link', { name: address }).click()
      await page.getByText(`${address} is the address of the service api.shop`).waitFor()

      await api.peer.setHealthPortOpen(false)
      await services.getByRole('row', { name: /0 of 1 .*no connections on port 8080/ }).waitFor()
      assert.deepEqual([...faults, ...(await accessibilityViolations(page))], [])
    } finally {
      await browser.close()
      await forward.stop()
    }
  }))
