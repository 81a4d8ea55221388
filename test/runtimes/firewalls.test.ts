/** Sets starling up behind ufw and behind firewalld, with Docker 28, and checks by packets what is open and closed. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dig } from '../../simulations/lab/dns.ts'
import { runShellCommand, until, withLab } from '../e2e/lab.ts'
import { DockerHost, makePackageAndImage } from './docker-host.ts'
import { firewallCommandsIn } from './firewall-commands.ts'
import { adviceFor, eventually } from './machine.ts'

const up = 'starling up --pool 10.48.0.0/12 --pool fd00:10::/48 --dns-resolver none'
const fetch = (target: string) => `timeout 1 busybox wget -qO- http://${target}/cgi-bin/who`
const run = 'docker run -d --restart always --stop-signal KILL'
const ofCluster = '--network starling --dns 169.254.83.53'

const addressOf = (host: DockerHost, container: string): Promise<string> =>
  host.sh(
    `docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' ${container}`,
  )
const calls = (host: DockerHost, container: string, target: string): Promise<boolean> =>
  host.succeeds(`docker exec ${container} ${fetch(target)}`)
const joinLineIn = (printed: string): string =>
  `${/starling up --join .*/.exec(printed)?.[0]} --dns-resolver none`

test('starling works behind ufw and firewalld, and keeps closed what they close', (t) =>
  withLab('firewalls', async (lab) => {
    /** Runs a subtest, and ends the test if it fails, because each one builds on the one before. */
    const step = async (name: string, body: () => Promise<void>) => {
      let hasPassed = false
      await t.test(name, async () => {
        await body()
        hasPassed = true
      })
      assert.ok(hasPassed, name)
    }
    const files = [...(await makePackageAndImage(lab)), '/usr/bin/busybox']
    // A router separates the hosts, so that they need the tunnel. Each has a stranger on its LAN.
    const addSite = async (lan: number) => {
      await lab.addLan(lan)
      const host = await lab.addHost()
      const stranger = await lab.addHost()
      for (const each of [host, stranger]) await lab.moveToLan(each, lan)
      const address = (await host.ip('-4 -brief address show eth0')).replace(/.* (\S+)\/.*/s, '$1')
      await stranger.ip(`route add 10.48.0.0/12 via ${address}`)
      const strangerCalls = (target: string) =>
        runShellCommand(stranger, fetch(target)).then(Boolean, () => false)
      return { host, stranger, address, lan: `10.${lan}.0.0/24`, strangerCalls }
    }
    const sites = [await addSite(1), await addSite(2)] as const
    const [h1, h2] = await Promise.all([
      DockerHost.createOn(sites[0].host, files, 'ufw'),
      DockerHost.createOn(sites[1].host, files, 'firewalld'),
    ])
    const onBoth = <T>(step: (host: DockerHost) => Promise<T>) => Promise.all([step(h1), step(h2)])
    await using _hosts = {
      [Symbol.asyncDispose]: async () => void (await onBoth((host) => host.remove())),
    }
    await onBoth(async (host) => {
      await host.boot()
      await host.sh(`docker import -c 'CMD httpd -f -p 80 -h /www' stand-in.tar web
        install busybox /usr/bin; dpkg -i starling_*.deb`)
    })
    const zones = 'firewall-cmd --list-all-zones; firewall-cmd --get-policies'
    const readFirewalls = () =>
      Promise.all([
        h1.sh('ufw status'),
        h2.sh(`${zones}; ${zones.replaceAll('firewall-cmd', 'firewall-cmd --permanent')}`),
      ])
    const allIsWell = () => onBoth((host) => eventually(host, 'starling status'))
    const startContainers = () =>
      onBoth((machine) =>
        machine.sh(`${run} --name web-${machine.host.name} ${ofCluster} \\
          -l starling.address=auto -p 127.0.0.1:8000:80 -p 8001:80 web`),
      )
    const [web1, web2] = [h1, h2].map(({ host }) => `web-${host.name}`) as [string, string]
    /** Each container calls the other by its name, which leads to the address of its service. */
    const assertClusterWorks = async () => {
      await eventually(h1, `docker exec ${web1} ${fetch(web2)}`)
      await eventually(h2, `docker exec ${web2} ${fetch(web1)}`)
      await eventually(h1, fetch(await addressOf(h2, web2)))
      await eventually(h2, fetch(await addressOf(h1, web1)))
      await allIsWell()
    }
    const takeDown = () =>
      onBoth((host) => host.sh('docker rm -f $(docker ps -aq); starling down --delete-settings'))

    await step('one command on each host is enough, and down undoes exactly that', async () => {
      await h1.sh('ufw allow 22/tcp; ufw allow in on docker0 to 10.48.0.0/12 port 53')
      await h2.sh('firewall-cmd --permanent --add-port=7873/udp; firewall-cmd --add-port=7873/udp')
      await h1.sh('ufw default deny outgoing; ufw allow out 80/tcp')
      const before = await readFirewalls()
      assert.match(await h1.sh(`${up} --open-firewall --dry-run`), /would run ufw allow 7871/)
      assert.deepEqual(await readFirewalls(), before)
      const joinLine = joinLineIn(await h1.sh(`${up} --encrypt --open-firewall`))
      await h2.sh('firewall-cmd --add-port=22222/tcp')
      const refused = await h2.tryScript(`${joinLine} --dry-run`)
      assert.match(refused.stdout, /opened nothing: .* would discard runtime changes/)
      await h2.sh('firewall-cmd --remove-port=22222/tcp')
      assert.match(await h2.sh(joinLine), / 2 of 2 paths passed/)
      await startContainers()
      await assertClusterWorks()
      await h1.sh(`${run} --name checked ${ofCluster} -l starling.address=auto \\
        -l starling.check=8080 web httpd -f -p 8080 -h /www`)
      const advice = await adviceFor(h1, 'outgoing-closed')
      assert.match(advice, /^ufw allow out on starling0 to any port 8080/)
      await h1.sh(advice)
      await eventually(h2, `docker exec ${web2} ${fetch('checked:8080')}`)
      await allIsWell()
      await h1.sh('ufw delete allow out on starling0 to any port 8080 proto tcp')
      await takeDown()
      // Docker takes a moment to bind its bridge again after the reload.
      await eventually(h2, 'firewall-cmd --zone=docker --query-interface=docker0')
      assert.deepEqual(await readFirewalls(), before)
      await h2.sh(
        'firewall-cmd --permanent --remove-port=7873/udp; firewall-cmd --remove-port=7873/udp',
      )
      await h1.sh('ufw default allow outgoing')
    })

    await step('without the flag, up opens nothing and prints all commands', async () => {
      const [ufwBefore] = await readFirewalls()
      const first = await h1.sh(up)
      assert.equal(await h1.sh('ufw status'), ufwBefore)
      assert.match(await adviceFor(h1, 'port-closed'), /^ufw allow 7871\/tcp.*4790\/udp/)
      assert.ok(!(await h1.succeeds('starling doctor')))
      await h1.sh(firewallCommandsIn(first))
      const second = await h2.sh(`${joinLineIn(first)} --dry-run`)
      await h2.sh(firewallCommandsIn(second))
      assert.doesNotMatch(first, /any machine/)
      assert.doesNotMatch(await h2.sh(joinLineIn(first)), /refuses|any machine/)
      await startContainers()
      await assertClusterWorks()
      await onBoth((host) => host.sh('starling doctor'))
    })

    await step("Docker's other networks stay apart, apart from published ports", async () => {
      await h1.sh(`docker network create --internal back; docker network create other
        ${run} --name db --network back web; ${run} --name app --network other -p 8002:80 web`)
      const [web = '', db = '', app = ''] = await Promise.all(
        [web1, 'db', 'app'].map((name) => addressOf(h1, name)),
      )
      await eventually(h1, `docker exec ${web1} ${fetch(`${sites[0].address}:8002`)}`)
      for (const [name, own] of Object.entries({ db, app }))
        await until(`${name} can call and answer`, () => calls(h1, name, own))
      const answers = await Promise.all([
        ...[db, app].map((target) => calls(h1, web1, target)),
        ...['db', 'app'].map((name) => calls(h1, name, web)),
      ])
      assert.deepEqual(answers, [false, false, false, false])
      await h1.sh('docker rm -f db app')
    })

    const assertStrangersStayOut = async () => {
      for (const [site, host, name] of [
        [sites[0], h1, web1],
        [sites[1], h2, web2],
      ] as const) {
        await until('the published port answers', () => site.strangerCalls(`${site.address}:8001`))
        assert.equal(await site.strangerCalls(await addressOf(host, name)), false, name)
      }
    }

    await step(
      'strangers reach only published ports, unless the operator admits them',
      async () => {
        await assertStrangersStayOut()
        await onBoth((host) => host.sh('starling set allowFrom=any'))
        await assertClusterWorks()
        await assertStrangersStayOut()
        const rule = `allow from ${sites[0].lan} to 10.48.0.0/12 port 80`
        await h1.sh(`ufw route ${rule}`)
        const status = await eventually(h2, 'starling status', /to admit/)
        const [admit = ''] =
          /firewall-cmd .*--permanent .*?=[\d.]+/.exec(status.replace(/\s+/g, ' ')) ?? []
        await h2.sh(admit)
        const [at1, at2] = await Promise.all([addressOf(h1, web1), addressOf(h2, web2)])
        await until("ufw's rule counts", () => sites[0].strangerCalls(at1))
        await until("firewalld's zone counts", () => sites[1].strangerCalls(at2))
        await h1.sh(`ufw route delete ${rule}`)
        await h2.sh(admit.replaceAll('--add-', '--remove-'))
      },
    )

    await step('all of that survives a reload and a reboot', async () => {
      await Promise.all([h1.sh('ufw reload'), h2.sh('firewall-cmd --reload')])
      await assertClusterWorks()
      await onBoth((host) => host.boot())
      await assertClusterWorks()
      await assertStrangersStayOut()
    })

    await step('a listed LAN reaches containers, services and names through its host', async () => {
      await onBoth((host) =>
        host.sh(`starling set allowFrom=${sites.map(({ lan }) => lan)} --open-firewall`),
      )
      await assertClusterWorks()
      const containers = await Promise.all([addressOf(h1, web1), addressOf(h2, web2)])
      for (const [site, host] of [
        [sites[0], h1],
        [sites[1], h2],
      ] as const) {
        // Records still change for some seconds after a restart, and status fails until the peer has each change.
        const { gateway } = JSON.parse(await eventually(host, 'starling status --json')).claims[0]
        const lookUps = await Promise.all(
          [web1, web2].map((name) => dig(site.stranger, gateway, name)),
        )
        for (const target of [...containers, ...lookUps.map(({ answers }) => `${answers}`)])
          await until(`${site.lan} reaches ${target}`, () => site.strangerCalls(target))
      }
      await onBoth((host) => host.sh('starling set --unset allowFrom'))
      await assertStrangersStayOut()
    })

    await step('status reports StrictForwardPorts, with a command that helps', async () => {
      await h2.sh(`sed -i /^StrictForwardPorts/s/no/yes/ /etc/firewalld/firewalld.conf
        firewall-cmd --reload`)
      const advice = await adviceFor(h2, 'dnat-dropped')
      assert.equal(await calls(h2, web2, web1), false)
      await h2.sh(advice)
      await assertClusterWorks()
    })

    await step('set prints or opens the port that a setting needs', async () => {
      const set = 'starling set encrypt=required'
      assert.equal(
        firewallCommandsIn(await h1.sh(`${set} --dry-run`)),
        'ufw allow 7873/udp comment starling',
      )
      await onBoth((host) => host.sh(`${set} --open-firewall`))
      await assertClusterWorks()
    })

    await step(
      'ufw that is enabled later is reported at once, and keeps its policy after down',
      async () => {
        await h1.sh('ufw --force reset')
        await h1.boot()
        await assertClusterWorks()
        assert.match(await h1.sh('ip6tables -S FORWARD'), /^-P FORWARD DROP.*STARLING-PASS/s)
        await h1.sh('ufw --force enable')
        assert.match(await adviceFor(h1, 'port-closed'), /^ufw allow 7871\/tcp/)
        await h1.sh('docker rm -f $(docker ps -aq); starling down')
        assert.match(await h1.sh('ip6tables -S FORWARD'), /^-P FORWARD DROP/)
      },
    )

    await step('down also closes a firewalld that is stopped', async () => {
      await h2.sh('docker rm -f $(docker ps -aq); systemctl stop firewalld; starling down')
      const saved = await h2.sh(
        'firewall-offline-cmd --get-policies; firewall-offline-cmd --list-ports',
      )
      assert.doesNotMatch(saved, /starling|7873/)
      assert.match(saved, /7871/, 'the port that the operator has opened by hand stays')
    })
  }))
