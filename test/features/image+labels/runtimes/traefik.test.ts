/** Runs Traefik on the shared labels of a host that has only the image. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { bootWithImages, deriveImage, up, upBehindFirewall } from '../../../runtimes/image-host.ts'
import { saveImages, webImage } from '../../../runtimes/images.ts'
import { startRequests } from '../../../runtimes/requests.ts'
import { importProxyImages, saveProxyPrograms } from '../../labels/proxy-images.ts'

const mountBesideSecrets = readCodeBlockFromGuide('docs/reference/labels.md', 'The socket')
const file = `
services:
  traefik:
    image: traefik:v3
    restart: always
    ports: ["80:80"]
    networks: [starling]
    secrets: [token]
${mountBesideSecrets.replace(/^/gm, '    ')}
networks: { starling: { external: true } }
secrets: { token: { file: compose.yaml } }
`

test('a host with only the image shares labels through an upgrade and a power cut', () =>
  withLab('labels-image', async (lab) => {
    const archives = [
      await saveImages(lab, { starling: projectRoot }),
      await saveProxyPrograms(lab),
    ]
    const client = await lab.addHost()
    const host = await bootWithImages(await lab.addHost(), archives, 'ufw')
    await using _host = { [Symbol.asyncDispose]: () => host.remove() }
    await upBehindFirewall(host, `${up} --share-labels traefik --dns-resolver none`)
    await host.write('/root/edge/compose.yaml', file)
    await host.sh(`${importProxyImages}; docker compose --project-directory edge up -d`)
    const requestsFor = (name: string) =>
      startRequests(client, `http://${host.host.address}/cgi-bin/who`, name)
    const serve = async (name: string): Promise<void> => {
      await host.sh(
        `docker run -d --name ${name} --network starling --restart always --expose 80 -l traefik.enable=true ${webImage}`,
      )
      await using requests = await requestsFor(name)
      await requests.waitForResult('200 ')
    }

    await serve('first')
    await using requests = await requestsFor('first')
    await deriveImage(host, 'next')
    await host.sh(up.replace('starling up', 'starling:next up'))
    await serve('second')
    await requests[Symbol.asyncDispose]()
    assert.deepEqual(
      requests.answers.filter(({ text }) => !text.startsWith('200 ')),
      [],
    )

    await host.boot()
    await using afterBoot = await requestsFor('second')
    await afterBoot.waitForResult('200 ')
  }))
