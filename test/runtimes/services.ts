/** Runs the commands in docs/guides/services.md on two test hosts, while a client on the LAN keeps sending requests. */

import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import { until } from '../../simulations/lab/poll.ts'
import type { DockerHost } from './docker-host.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { eventually } from './machine.ts'
import { testExamplesInProxyGuide } from './proxies.ts'
import { startRequests } from './requests.ts'

const servicesGuideBlock = readCodeBlockFromGuide.bind(null, 'docs/guides/services.md')
const compose = 'starling compose --project-directory store'

export async function testExamplesInServicesGuide(
  t: TestContext,
  [h1, h2]: readonly [DockerHost, DockerHost],
  lanClient: LabHost,
): Promise<void> {
  const hostOf = (line: string) => (line.startsWith('h1#') ? h1 : h2)
  const runGuideLine = (line: string) => hostOf(line).sh(line.slice('h1# '.length))
  const apiOn = (host: DockerHost) => host.sh('docker ps -qf name=store-api')
  const waitForBothBackends = (host: DockerHost) =>
    eventually(host, 'starling services api.store', /(\n {2}ready .*){2}$/)
  const addressOf = async () =>
    JSON.parse(await h1.sh('starling services api.store --json')).services[0].addresses[0]
  const url = `http://${h1.host.address}:8000/`
  let address = ''

  await t.test('nginx reaches a service on both hosts', async () => {
    for (const line of servicesGuideBlock('Try it').split('\n')) await runGuideLine(line)
    await waitForBothBackends(h1)
    address = await addressOf()
    const web = await h1.sh(
      `docker inspect -f '{{.NetworkSettings.Networks.starling.IPAddress}}' store-web-1`,
    )
    await using requests = await startRequests(lanClient, url)
    for (const host of [h1, h2])
      await requests.waitForResult(`200 ${await apiOn(host)} answers ${web}`)
    for (const host of [h1, h2]) {
      const calls = `for i in $(seq 40); do timeout 5 busybox wget -qO- http://api; done | cut -d " " -f 1 | sort -u | wc -l`
      assert.equal(await host.sh(`docker exec store-api-1 sh -c '${calls}'`), '2')
    }
    assert.equal(await h1.sh('docker exec store-web-1 musl-lookup api'), address)
    assert.notEqual(await h1.sh('docker exec store-web-1 musl-lookup store-api-1'), address)
    assert.match(await h1.sh('starling explain web.store api.store'), /\nOK /)
  })

  const override = '/root/store/docker-compose.override.yml'
  for (const host of [h1, h2]) {
    await host.write(override, 'services: { api: { labels: [starling.allow=edge] } }')
    await host.sh(`${compose} up -d api; rm ${override}`)
  }
  await waitForBothBackends(h1)
  await testExamplesInProxyGuide(t, h2)

  await t.test('an update of the service loses no request', async () => {
    await using requests = await startRequests(lanClient, url)
    for (const line of servicesGuideBlock('Update without losing requests').split('\n')) {
      await runGuideLine(line)
      await waitForBothBackends(h1)
      await waitForBothBackends(h2)
      await requests.waitForResult(`200 ${await apiOn(hostOf(line))}`)
    }
    await requests[Symbol.asyncDispose]()
    assert.deepEqual(
      requests.answers.filter(({ text }) => !text.startsWith('200 ')),
      [],
    )
    t.diagnostic(`${requests.answers.length} requests`)
  })

  await t.test(
    "the service follows Docker's health check, and leaves out a one-off container",
    async () => {
      const health = 'healthcheck: { test: "test -e /tmp/well", interval: 200ms, retries: 1 }'
      await h2.write(
        '/root/store/docker-compose.override.yml',
        `services:\n  api:\n    ${health}\n`,
      )
      await h2.sh(`${compose} up -d api; ${compose} run -d --rm --name migrate api`)
      const shows = (text: RegExp) => eventually(h1, 'starling services api.store', text)
      await shows(/not ready +store-api-1 on h2 .*health check/)
      await h2.sh('docker exec store-api-1 touch /tmp/well; docker kill -s HUP store-api-1')
      await waitForBothBackends(h1)
      assert.doesNotMatch(await shows(/./), /migrate/)
      await h2.sh('docker pause store-api-1')
      await shows(/on h2 .*it is paused/)
      await h2.sh(
        `rm /proc/$(docker inspect -f {{.State.Pid}} store-api-1)/root/tmp/well; docker unpause store-api-1`,
      )
      await shows(/on h2 .*its health check fails/)
      await h2.sh(`docker rm -f migrate; rm store/*.override.yml; ${compose} up -d api`)
      await waitForBothBackends(h1)
    },
  )

  await t.test(
    'new connections avoid a dead host within 5 s, and its container returns after the boot',
    async () => {
      // Requests that hang must not hold up the next ones, which tell when the dead host is avoided.
      await using requests = await startRequests(lanClient, url, '', Number.POSITIVE_INFINITY)
      await requests.waitForResult(`200 ${await apiOn(h2)}`)
      await h2.host.disconnect()
      const cutAt = Date.now()
      await until('5 s have passed', () =>
        requests.answers.some(({ startedAtMs }) => startedAtMs > cutAt + 6_000),
      )
      await requests[Symbol.asyncDispose]()
      // Find the requests that failed or lost their first SYN. TCP retransmits a SYN after one second, so a loss shows
      // as a delay of about that length.
      const delayed = requests.answers.filter(
        ({ startedAtMs, endedAtMs, text }) =>
          endedAtMs > startedAtMs + 900 || !text.startsWith('200 '),
      )
      const lastMs = Math.max(...delayed.map(({ startedAtMs }) => startedAtMs)) - cutAt
      t.diagnostic(`the last connection to the dead host began ${lastMs} ms after the cut`)
      assert.ok(lastMs < 5_000, `${lastMs} ms`)
      await h2.boot()
      await h2.host.reconnect()
      await waitForBothBackends(h1)
      assert.equal(await addressOf(), address)
    },
  )

  await t.test('a LAN address leads to the service, and opens no published port', async () => {
    const lanAddress = '10.0.1.200'
    const label = readCodeBlockFromGuide(
      'docs/guides/lan-address.md',
      'Give a service a LAN address',
      0,
      { '192.168.1.200': lanAddress },
    ).replace(/^/gm, '    ')
    await h1.write('/root/store/docker-compose.override.yml', `services:\n  api:\n${label}\n`)
    await h1.sh(`${compose} up -d api`)
    await using requests = await startRequests(lanClient, `http://${lanAddress}/`)
    await requests.waitForResult(`200 ${await apiOn(h1)} answers ${lanClient.address}`)
    await using published = await startRequests(lanClient, `http://${lanAddress}:8000/`)
    await published.waitForResult('failed connect ECONNREFUSED')
  })

  await t.test('a forgotten service leaves nothing', async () => {
    const lines = servicesGuideBlock('Remove').split('\n')
    for (const line of lines.slice(0, -1)) await runGuideLine(line)
    await eventually(
      h1,
      'starling status || true',
      /api.store refuses connections, because it has no\s+container/,
    )
    assert.equal(await addressOf(), address)
    await runGuideLine(lines.at(-1) ?? '')
    for (const host of [h1, h2])
      await eventually(
        host,
        'nft list tables; ip route; ip address',
        /^(?!.*(inet starling-services|starling-lan|1\.200|10\.63))/s,
      )
  })
}
