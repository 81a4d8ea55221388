/** Forms an encrypted cluster from the image on hosts where nothing but a shell starts dockerd. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { projectRoot } from '../../../project-root.ts'
import { startDockerd } from '../../../runtimes/dockerd.ts'
import { starling, up } from '../../../runtimes/image-host.ts'
import { webImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'
import {
  assertContainersConnectWithoutNat,
  runOnBothMachines,
  withTwoMachines,
} from '../../../runtimes/pair.ts'

test('hosts without systemd encrypt, take the invitation from a file, and survive a reboot', () =>
  withTwoMachines('image-plain', { starling: projectRoot }, async (pair, images) => {
    const [h1, h2] = pair
    await runOnBothMachines(pair, (each) => startDockerd(each, images))
    const { invitation } = JSON.parse(await h1.sh(`${up} --encrypt --dns-resolver none --json`))
    await h2.write('/srv/invitation', `${invitation}\r\n`)
    const withFile = up.replace('--rm', '--rm -v /srv/invitation:/invitation')
    await h2.sh(`${withFile} --join-file /invitation --dns-resolver none`)
    await runOnBothMachines(pair, (each) =>
      each.sh(`docker run -d --name web --restart always --network starling ${webImage}`),
    )
    await assertContainersConnectWithoutNat(pair, 'docker exec web')

    await h2.reboot()
    await startDockerd(h2)
    await assertContainersConnectWithoutNat(pair, 'docker exec web')
    assert.match(await eventually(h2, `${starling} status`), /^encrypt +required/m)
    assert.match(await h2.sh('ip route show proto 83'), /dev starling-w/)
  }))
