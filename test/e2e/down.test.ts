/** Runs `starling down` on a host with two agents. Docker and podman are fakes that list one network each. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startFakeDockerEngine } from '../cli/fake-engine.ts'
import { eventually, IsolatedMachine } from '../runtimes/machine.ts'
import { withLab } from './lab.ts'

const socket = '--socket /run/second/starling.sock'
const second = `${socket} --state-dir /var/lib/second --bridge starling1 --protocol 90`
const podman = `#!/bin/sh
case "$1 $2" in
  'network ls') echo '[{"name": "pods", "driver": "starling", "options": {"bridge": "starling0"}}]' ;;
  'network rm') touch /srv/removed-$4 ;;
esac
`
const files = 'find /etc/cni /usr/lib/cni /usr/local/libexec /srv/removed-* -type f || true'
const state = `(${files}) | sort; ip -4 -brief address show starling0; ls /var/lib/starling/identity*`

test('down removes only what belongs to its agent', (t) =>
  withLab('down', async (lab) => {
    const engine = await startFakeDockerEngine()
    const machine = await IsolatedMachine.bootOn(await lab.addHost())
    const down = (flags: string) =>
      machine.sh(`DOCKER_HOST=${engine.host} starling down --delete-settings ${flags}`)
    const startSecond = async () => {
      await machine.startDaemon(
        'second',
        `starling agent --admit-anyone ${second} --port 7881 --pool 10.64.0.0/12`,
      )
      await eventually(machine, 'ip -4 address show starling1', /inet/)
    }
    try {
      await machine.installStarling()
      await machine.write('/usr/local/bin/podman', podman, 0o755)
      await machine.startDaemon('first', 'starling agent --admit-anyone')
      await startSecond()
      await eventually(machine, 'ip -4 address show starling0', /inet/)
      await machine.sh('starling cni install; starling podman install')
      engine.networks = [{ Name: 'starling', IPAM: { Driver: 'starling' } }]
      const before = await machine.sh(state)
      await machine.sh('cp /var/lib/second/identity .')
      /** Shows that an agent has used the directory. */
      const addIdentity = 'cp /srv/identity /var/lib/second'

      await t.test("the first agent's plugins and networks stay", async () => {
        const printed = await down(socket)
        assert.match(printed, /removed starling1/)
        assert.doesNotMatch(printed, /^(Docker|podman|CNI) +removed/m)
        assert.equal(await machine.sh(state), before)
      })

      await t.test("a repeat does not take the first agent's places for its own", async () => {
        await assert.rejects(
          down(socket),
          /nothing was changed.*--state-dir, --bridge, --protocol/s,
        )
        await down(second)
        assert.equal(await machine.sh(state), before)
      })

      await t.test(
        'a settings file that does not exist is refused, whatever names it',
        async () => {
          for (const command of [
            'starling down --config /no/such.yaml',
            'STARLING_CONFIG=/no/such.yaml starling down',
            `STARLING_CONFIG='"/no/such.yaml"' starling down --delete-settings`,
          ]) {
            assert.match(
              await machine.sh(`${command} 2>&1 || echo exit $?`),
              /\/no\/such\.yaml.*exit 2$/s,
            )
          }
          assert.equal(await machine.sh(state), before)
        },
      )

      await t.test("the operator's files stay in the directories that it empties", async () => {
        const theirs =
          'cluster.key identity.pem known-hosts leases.bak own.1.tmp.txt second.yaml x.1.tmp'
        await machine.sh(`mkdir -p /var/lib/second; cd /var/lib/second
          touch ${theirs} kubernetes.yaml firewall docker-network wireguard-secret .doctor-1-2
          touch leases-wal leases.unreadable-1 leases.unreadable-1-wal own.0a1b2c3d.7.tmp
          touch leases.0a1b2c3d.7.tmp-journal kubernetes.yaml.0a1b2c3d.7.tmp
          echo 'logLevel: info' > second.yaml`)
        const all = await machine.sh('ls -A /var/lib/second')
        await down(`${second} --config /var/lib/second/second.yaml`)
        assert.equal(await machine.sh(`ls -A /var/lib/second; ${addIdentity}`), all)
        await down(`${second} --config /var/lib/second/second.yaml`)
        assert.equal(
          await machine.sh('echo $(ls -A /var/lib/second); rm -r /var/lib/second'),
          theirs,
        )
      })

      await t.test("the operator's files stay in a directory that is called lists", async () => {
        const node = '12D3KooWLMwgdFhRXS38NhBc8fdLZ3ZGxA2HpbzwLQXozhcBM7Hs'
        await machine.sh(`mkdir -p /var/lib/second/lists; cd /var/lib/second/lists
          touch firewall ${node} ${node}.0a1b2c3d.7.tmp; ${addIdentity}`)
        await down(second)
        assert.equal(await machine.sh('cd /var/lib/second/lists; ls -A; rm firewall'), 'firewall')
        await machine.sh(addIdentity)
        await down(second)
        assert.equal(await machine.sh('ls -A /var/lib/second'), '')
      })

      await t.test("the operator's own file called lists stays", async () => {
        await machine.sh(`cd /var/lib/second; touch lists reserve; ${addIdentity}`)
        await down(second)
        assert.equal(await machine.sh('cd /var/lib/second; ls -A; rm lists'), 'lists')
      })

      await t.test('settings and a key that the operator has written stay', async () => {
        await machine.sh(`mkdir /etc/starling; cd /etc/starling; touch cluster.key
          echo 'logLevel: info' | tee starling.yaml second.yaml`)
        await down(`${second} --config /etc/starling/second.yaml`)
        assert.equal(
          await machine.sh('ls /etc/starling'),
          'cluster.key\nsecond.yaml\nstarling.yaml',
        )
      })

      await t.test('plugins that lead to the second agent go with it', async () => {
        engine.networks = []
        await startSecond()
        await machine.sh(`starling cni install ${socket}; starling podman install ${socket}`)
        const installed = await machine.sh(files)
        await down('')
        assert.equal(await machine.sh(files), installed)
        await down(socket)
        assert.equal(await machine.sh('ls -A /var/lib/second'), '')
        const left = await machine.sh(files)
        assert.doesNotMatch(left, /starling/)
        assert.match(left, /removed-pods/)
      })
    } finally {
      await machine.powerOff()
      await engine.stop()
    }
  }))
