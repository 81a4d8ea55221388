/** Runs `starling compose --cluster` between hosts that have only the image. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import {
  bootWithImages,
  containersGuide,
  lineForOtherHosts,
  up,
  upBehindFirewall,
} from '../../../runtimes/image-host.ts'
import { saveImages, webImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { ProjectFolder } from '../../compose/runtimes/operator.ts'
import { addOperator, allowLogins } from '../../compose/runtimes/ssh.ts'

test('a project spans two hosts without the package', () =>
  withLab('cluster-image', async (lab) => {
    const images = await saveImages(lab, { starling: projectRoot })
    await using hosts = new AsyncDisposableStack()
    const boot = async () =>
      hosts.adopt(await bootWithImages(await lab.addHost(), [images], 'ufw'), (each) =>
        each.remove(),
      )
    const h1 = await boot()
    const h2 = await boot()
    const founded = await upBehindFirewall(h1, `${up} --dns-resolver none`)
    await upBehindFirewall(h2, lineForOtherHosts(founded))
    await allowLogins(h1, [h2])
    await h2.sh(addOperator)
    await h1.sh(
      `${containersGuide('Run commands', 1)}; mkdir shop; echo secret > shop/password; chown 33 shop/password`,
    )
    const deploy = { placement: { constraints: [`node.hostname == ${h2.host.name}`] } }
    await new ProjectFolder('shop', [h1]).write({
      services: {
        web: { image: webImage },
        db: { image: webImage, deploy, secrets: ['password'] },
      },
      secrets: { password: { file: 'password' } },
    })
    const compose = (words: string) =>
      h1.sh(`cd shop; /usr/local/bin/starling compose --cluster ${words}`)

    await compose('up -d')
    await eventually(h1, 'docker exec shop-web-1 wget -qO- db/cgi-bin/who')
    // The script is for root, so another user's login falls back to the agent's container.
    await h2.sh(containersGuide('Run commands', 1))
    assert.equal(await compose('exec db stat -c %u /run/secrets/password'), '33')
    await h1.sh(`printf 'Host *\\n  User ops\\n' >> .ssh/config`)
    assert.equal(await compose('exec db cat /run/secrets/password'), 'secret')
    const stateFiles = () => h2.sh('ls /var/lib/docker/volumes/starling/_data')
    assert.match(await stateFiles(), /\.file/)
    await compose('down')
    assert.doesNotMatch(await stateFiles(), /\.file/)
  }))
