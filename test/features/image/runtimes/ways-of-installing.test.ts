/** Installs starling in each way on a host without a firewall, and checks what is open. Nomad's and Kubernetes' tests do the same. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import { makeOwnPackage } from '../../../runtimes/docker-host.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { bootWithImages, down, up } from '../../../runtimes/image-host.ts'
import { saveImages, webImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { assertOpenAsDocumented, openByDefault } from '../../../runtimes/open-by-default.ts'

const key = 'c5'.repeat(32)
const keyFile = '/etc/own.key'
const plugin = '/run/docker/plugins/starling.sock'
const inDeployDocker = (index: number) =>
  readCodeBlockFromGuide('docs/reference/container.md', 'Start the agent', index)

interface Way {
  /** Must fail and name the word for an open cluster. */
  readonly withoutKey?: string
  readonly start: string
  readonly remove: string
}

const connectDocker = (starling: string) => `until ${starling} status --wait; do sleep .2; done
  ${starling} docker network starling --print | sh`
const leave = (starling: string) => `docker network rm starling; ${starling} leave --force`

const waysOn = (address: string): Record<string, Way> => ({
  'up from the image': { start: `${up} --dns-resolver none`, remove: `${down} --delete-settings` },
  'deploy/docker': {
    withoutKey: `${inDeployDocker(0)}; docker compose run --rm -T starling`,
    start: `printf '%s\\n' STARLING_CLUSTER_KEY=${key} STARLING_DOCKER_PLUGIN=${plugin} \\
        STARLING_DOCKER_SOCKET=/run/docker.sock STARLING_OPEN_FORWARD=true > .env
      docker compose up -d; ${connectDocker('docker exec starling starling')}`,
    remove: `${leave('docker exec starling starling')}; docker wait starling; docker compose down -v; docker volume rm -f starling`,
  },
  'starling up': {
    start: 'dpkg -i starling_*.deb; starling up --dns-resolver none',
    remove: 'starling down --delete-settings',
  },
  'starling up --seed HOST': {
    withoutKey: `starling up --seed ${address}`,
    start: `starling up --seed ${address} --cluster-key-file ${keyFile} --dns-resolver none`,
    remove: 'starling down --delete-settings',
  },
  'the plain unit': {
    withoutKey: `mkdir -p /etc/systemd/system/starling.service.d
      printf '[Service]\\nStandardError=append:/var/log/starling\\n' > /etc/systemd/system/starling.service.d/log.conf
      systemctl daemon-reload; systemctl start starling || { cat /var/log/starling >&2; false; }`,
    start: `printf '%s\\n' STARLING_CLUSTER_KEY_FILE=${keyFile} STARLING_DOCKER_PLUGIN=${plugin} \\
        STARLING_OPEN_FORWARD=true > /etc/default/starling
      systemctl start starling; ${connectDocker('starling')}`,
    remove: `${leave('starling')}; while systemctl is-active starling; do sleep .2; done`,
  },
  'starling agent': {
    withoutKey: 'starling agent',
    start: `systemd-run starling agent --cluster-key-file ${keyFile} --docker-plugin ${plugin} --open-forward
      ${connectDocker('starling')}`,
    remove: leave('starling'),
  },
})

test('what is open after each way of installing', (t) =>
  withLab('ways', async (lab) => {
    const files = [await makeOwnPackage(lab), await saveImages(lab, { starling: projectRoot })]
    const machine = await bootWithImages(await lab.addHost(), files, 'ufw')
    await using _machine = { [Symbol.asyncDispose]: () => machine.remove() }
    await machine.sh(`ufw disable; echo ${key} | install -m 600 /dev/stdin ${keyFile}`)
    const stranger = await lab.addHost()
    const { address } = machine.host
    const ways = waysOn(address)
    assert.deepEqual(
      [...openByDefault.keys()].sort(),
      [...Object.keys(ways), 'the Nomad job', 'Kubernetes'].sort(),
    )
    const run = (name: string, flags = '') =>
      machine.sh(`docker run -d --name ${name} --network starling ${flags} ${webImage} > /dev/null
        docker inspect -f '{{.NetworkSettings.Networks.starling.IPAddress}}' ${name}`)
    const call = (from: string, to: string) =>
      `docker exec ${from} timeout 2 wget -qO- http://${to}/cgi-bin/who`

    for (const [way, { withoutKey, start, remove }] of Object.entries(ways))
      await t.test(way, async () => {
        if (withoutKey)
          await assert.rejects(machine.sh(withoutKey), /anybody could.*admit.anyone/is)
        await machine.sh(start)
        const container = await run('open')
        const guarded = await run('guarded', '--label starling.allow=nobody')
        await eventually(machine, call('guarded', container))
        await assertOpenAsDocumented(way, {
          address,
          stranger,
          container,
          callGuarded: () => machine.succeeds(call('open', guarded)),
        })
        await machine.sh(`docker rm -f open guarded; ${remove}`)
      })

    await t.test('up --join keeps the key out of the process list', async () => {
      const founded = await machine.sh(
        'rm -r /var/lib/starling; : > /etc/default/starling; starling up --dns-resolver none',
      )
      const [invitation = ''] = /starling-invitation:\S+/.exec(founded) ?? []
      await machine.sh('starling down --delete-settings')
      await machine.write('/root/invitation', invitation)
      assert.match(await machine.sh('starling up --dry-run --join < invitation'), /cluster\.key/)
      const listed = await machine.sh(`starling up --timeout 3 --join $(cat invitation) > out 2>&1 &
        until [ -s out ]; do sleep .05; done; tr '\\0' ' ' < /proc/$!/cmdline; wait`)
      assert.match(listed, /^starling up --timeout 3 --join \*\*\*$/)
    })
  }))
