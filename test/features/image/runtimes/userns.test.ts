/** Installs from the image under a dockerd that remaps users, and so gives its volumes to another user than root. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import { DockerHost } from '../../../runtimes/docker-host.ts'
import { down, inventoryOf, starling, up } from '../../../runtimes/image-host.ts'
import { saveImages } from '../../../runtimes/images.ts'

test('up, set and down work with userns-remap', () =>
  withLab('image-userns', async (lab) => {
    const images = await saveImages(lab, { starling: projectRoot })
    const host = await DockerHost.createOn(await lab.addHost(), [images], 'Docker 20.10')
    await using _host = { [Symbol.asyncDispose]: () => host.remove() }
    await host.write('/etc/docker/daemon.json', '{"userns-remap":"daemon:daemon"}')
    for (const file of ['subuid', 'subgid'])
      await host.write(`/etc/${file}`, 'daemon:200000:65536\n')
    await host.boot()
    await host.sh('docker load --input images.tar; docker info | grep userns')
    const before = await inventoryOf(host)
    const withFlag = (line: string) => line.replace('--rm', '--rm --userns host')
    const printed = await host.sh(`${withFlag(up)} --dns-resolver none`)
    assert.ok(printed.includes(`${withFlag(up)} --join`), printed)
    await host.sh(`${starling} set logLevel=debug; ${starling} doctor`)
    await host.sh(`${withFlag(down)} --delete-settings`)
    assert.equal(await inventoryOf(host), before)
  }))
