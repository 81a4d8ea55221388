/** Runs `starling compose` on a host that has only the image, with the ways in which Compose finds files and variables. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import {
  bootWithImages,
  containersGuide,
  starling,
  up,
  upBehindFirewall,
} from '../../../runtimes/image-host.ts'
import { saveImages, webImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'

const files = {
  'compose.yaml': `include: [parts/db.yaml]
services:
  web: { extends: { file: parts/base.yaml, service: base }, environment: [GREETING] }
networks: { back: { internal: true } }`,
  'compose.override.yaml': 'services: { web: { hostname: overridden } }',
  'parts/base.yaml': `services: { base: { image: "${webImage}", restart: always, networks: [back, default] } }`,
  'parts/db.yaml': 'services: { db: { extends: { file: base.yaml, service: base } } }',
}

test('a host with only the image', (t) =>
  withLab('spread-image', async (lab) => {
    const labHost = await lab.addHost()
    const host = await bootWithImages(
      labHost,
      [await saveImages(lab, { starling: projectRoot })],
      'ufw',
    )
    await using _host = { [Symbol.asyncDispose]: () => host.remove() }
    await upBehindFirewall(host, `${up} --isolate --dns-resolver none`)
    for (const [name, text] of Object.entries(files))
      await host.write(`/root/my shop/${name}`, text)
    const inShop = (script: string) => host.sh(`PATH=/usr/local/bin:$PATH; cd 'my shop'; ${script}`)
    const call = 'docker exec myshop-db-1 wget -qO- web/cgi-bin/who'

    await t.test('gets the command as the manual and the error say', async () => {
      const line = containersGuide('Run commands', 1)
      assert.ok((await host.tryScript(`${starling} compose up -d`)).stderr.includes(line))
      await inShop(`${line}; starling status --wait`)
    })

    await t.test(
      "reads the files and variables that Compose would, from a project's subfolder",
      async () => {
        await inShop(`cd parts; GREETING='a $b' starling compose up -d`)
        assert.equal(
          await inShop('starling compose exec -T web sh -c \'echo "$GREETING"\''),
          'a $b',
        )
        await eventually(host, call, /^overridden 10\./)
        assert.match(
          await inShop('starling compose -f - config < compose.yaml'),
          /^(?!.*overridden).*starling\.networks/s,
        )
        await inShop(`printf 'MAIN=compose\\nCOMPOSE_FILE=$MAIN.yaml\\n' > .env`)
        assert.doesNotMatch(await inShop('starling compose config'), /overridden/)
      },
    )

    await t.test('keeps its names through a power cut, and without the agent', async () => {
      await host.boot()
      await eventually(host, call)
      await host.sh(`docker stop starling; ${call}`)
    })
  }))
