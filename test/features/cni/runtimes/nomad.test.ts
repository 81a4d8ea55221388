/** Follows docs/reference/nomad.md on two clients that have only the image. The first is also the server. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runtimesDirectory } from '../../../../setup/runtimes.ts'
import { startDnsmasq } from '../../../../simulations/lab/dns.ts'
import { projectRoot } from '../../../project-root.ts'
import { startDockerd } from '../../../runtimes/dockerd.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { starlingImage, webImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { assertNameResolvesQuickly } from '../../../runtimes/names.ts'
import { assertOpenAsDocumented } from '../../../runtimes/open-by-default.ts'
import {
  assertContainersConnectWithoutNat,
  containerIpv4Address,
  prepareHostAsGuideDescribes,
  runOnBothMachines,
  seedAddressesInGuides,
  withTwoMachines,
} from '../../../runtimes/pair.ts'
import { acquireNomadLock, configureNomad, startNomad } from './nomad.ts'

const page = 'docs/reference/nomad.md'
const inWeb = 'docker exec $(docker ps -q --filter name=^web-)'
const agent = 'docker ps -q --filter name=^starling-'
const status = `docker exec $(${agent}) starling status`
const cni = (verb: string): string =>
  readCodeBlockFromGuide('docs/reference/cni.md', 'From the image', 0, {
    'starling cni install': `${starlingImage} cni ${verb}`,
  })

const jobOf = (name: string, placement: string, network = ''): string => `job "${name}" {
  ${placement}
  group "${name}" {
    ${readCodeBlockFromGuide('docs/guides/nomad.md', 'Connect jobs', 0, { '}': `port "http" { to = 80 }\n${network}\n}` })}
    restart { delay = "1s" }
    task "${name}" {
      driver = "docker"
      config { image = "${webImage}" }
    }
  }
}`

await acquireNomadLock()

test('Nomad', (t) =>
  withTwoMachines('nomad', { [starlingImage]: projectRoot }, async (pair, images, lab) => {
    const [h1, h2] = pair
    const start = readCodeBlockFromGuide(page, 'Start', 0, {
      IMAGE: starlingImage,
      [seedAddressesInGuides]: h1.host.address,
    })
    await using _resolver = await startDnsmasq(h1.host, h1.host.address, [])
    await runOnBothMachines(pair, async (each) => {
      await each.write('/etc/resolv.conf', `nameserver ${h1.host.address}\n`)
      await startDockerd(each, images)
      await prepareHostAsGuideDescribes(each)
      await configureNomad(each, h1.host.address)
      await startNomad(each)
    })
    await eventually(h1, 'nomad node status', /ready.*ready/s)
    // Nomad calls CHECK only if `bridge` prints a version from 1.3.0 on. conda-forge's plugins are 1.3.0, but print none.
    await h2.sh(`for plugin in bridge portmap; do
      LC_ALL=C sed 's/version unknown/v1.3.0         /' '${runtimesDirectory}'/lib/cni/$plugin > /usr/lib/cni/$plugin; done`)

    await t.test('runs agents with a key that the job does not show', async () => {
      await h1.sh(start)
      await runOnBothMachines(pair, (each) => eventually(each, status, /1 connected/))
      await eventually(h1, readCodeBlockFromGuide(page, 'Start', 1), /^admission .*key/m)
      const key = await h1.sh('nomad var get -item STARLING_CLUSTER_KEY nomad/jobs/starling')
      assert.match(key, /^[0-9a-f]{64}$/)
      assert.ok(!(await h1.sh('nomad job inspect starling')).includes(key))
    })

    await t.test(
      'connects jobs, and keeps the agents when server and clients restart',
      async () => {
        const before = await runOnBothMachines(pair, (each) => each.sh(agent))
        await runOnBothMachines(pair, (each) => each.sh(cni('install')))
        await runOnBothMachines(pair, (each) => each.stopDaemon('nomad'))
        // The second client restores its tasks while there is no server.
        await h2.sh(': > /var/log/nomad.log')
        await startNomad(h2)
        await eventually(
          h2,
          'cat /var/log/nomad.log',
          /started client.*(no servers|connection refused)/s,
        )
        await startNomad(h1)
        await h1.write('/srv/web.hcl', jobOf('web', 'type = "system"'))
        await eventually(h1, 'nomad job run -detach web.hcl')
        await assertContainersConnectWithoutNat(pair, inWeb)
        assert.deepEqual(await runOnBothMachines(pair, (each) => each.sh(agent)), before)
      },
    )

    await t.test(
      "keeps an allocation's network through its restart, and rebuilds a lost one",
      async () => {
        const pause = 'docker ps -q --filter name=^nomad_init_'
        const restartNomad = async (meanwhile = '') => {
          await h2.stopDaemon('nomad')
          await h2.sh(`: > /var/log/nomad.log; ${meanwhile}`)
          await startNomad(h2)
        }
        const before = await h2.sh(pause)
        await h2.write('/etc/nomad.d/log.hcl', 'log_level = "trace"')
        await restartNomad()
        const verdict = "grep -E 'passed check|check failed' /var/log/nomad.log"
        assert.match(await eventually(h2, verdict), /passed check/)
        await h2.sh('rm /etc/nomad.d/log.hcl')
        assert.equal(await h2.sh(pause), before)
        // After a reboot, Docker starts the container that holds the network again, with an empty namespace.
        await restartNomad(
          `docker restart ${before}; docker kill $(docker ps -q --filter name=^web-)`,
        )
        await assertContainersConnectWithoutNat(pair, inWeb)
      },
    )

    await t.test('lets a job find another by name, also after it has moved', async (t) => {
      for (const machine of pair) {
        const place = `constraint {\nattribute = "\${node.unique.name}"\nvalue = "${machine.host.name}"\n}`
        await h1.write('/srv/db.hcl', jobOf('db', place))
        const start = async () => {
          await h1.sh('nomad job run -detach db.hcl')
          return eventually(machine, 'docker exec $(docker ps -q --filter name=^db-) hostname', /./)
        }
        t.diagnostic(`after ${await assertNameResolvesQuickly(h1, inWeb, start)} ms`)
        // After `-purge`, a client of Nomad sometimes leaves the job running.
        await h1.sh('nomad job stop -detach db')
        const names = `docker exec $(${agent}) starling names`
        await eventually(h1, names, /^(?!.*\bdb\b)/s).catch(async (error) => {
          // Shows whether Nomad, the lease or the gossip has kept the name.
          const state = `docker ps --all; docker exec $(${agent}) starling ip list; ${names}; tail -n 30 /var/log/nomad.log`
          t.diagnostic((await machine.tryScript(state)).stdout)
          throw error
        })
      }
    })

    await t.test('is as closed as the threat model says', async () => {
      const label = 'cni { args = { "starling.allow" = "nobody" } }'
      await h1.write('/srv/vault.hcl', jobOf('vault', 'type = "system"', label))
      await h1.sh('nomad job run -detach vault.hcl')
      const vault = await containerIpv4Address(h1, inWeb.replace('web', 'vault'))
      const call = `timeout 2 busybox wget -qO- http://${vault}/cgi-bin/who`
      await eventually(h1, call)
      await assertOpenAsDocumented('the Nomad job', {
        address: h1.host.address,
        stranger: await lab.addHost(),
        container: await containerIpv4Address(h1, inWeb),
        callGuarded: () => h1.succeeds(`${inWeb} ${call}`),
      })
      await h1.sh('nomad job stop -detach vault')
    })

    await t.test('upgrades the agents', async () => {
      await runOnBothMachines(pair, (each) => each.sh(`docker tag ${starlingImage} starling:next`))
      await h1.sh(
        start.slice(start.indexOf('nomad job run')).replace(starlingImage, 'starling:next'),
      )
      await runOnBothMachines(pair, (each) =>
        eventually(each, `docker ps; ${status}`, /starling:next.*1 connected/s),
      )
      await assertContainersConnectWithoutNat(pair, inWeb)
    })

    await t.test('removes them', async () => {
      await h1.sh('nomad job stop -detach web')
      await runOnBothMachines(pair, (each) => eventually(each, status, /: 0 used/))
      await h1.sh(readCodeBlockFromGuide(page, 'Remove', 0))
      await runOnBothMachines(pair, async (each) => {
        await each.sh(cni('uninstall'))
        await eventually(each, `${agent} --all`, /^$/)
        await each.sh(readCodeBlockFromGuide(page, 'Remove', 1))
        assert.doesNotMatch(
          await each.sh('ip route; docker volume ls; ls /usr/lib/cni /etc/cni/net.d'),
          /starling|proto 83/,
        )
      })
    })
  }))
