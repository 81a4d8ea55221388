/** Follows docs/guides/policy.md on two hosts with Compose, podman and Nomad, and without DNS. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findUnusedSlash24, until } from '../../../e2e/lab.ts'
import { startDockerd } from '../../../runtimes/dockerd.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { pauseImage, webImage } from '../../../runtimes/images.ts'
import { eventually, type IsolatedMachine } from '../../../runtimes/machine.ts'
import {
  containerIpv4Address,
  observedSourceAddress,
  runOnBothMachines,
  runSetupAndStartAgent,
  withTwoMachines,
} from '../../../runtimes/pair.ts'
import { configurePodman } from '../../../runtimes/podman.ts'
import { acquireNomadLock, configureNomad, startNomad } from '../../cni/runtimes/nomad.ts'

const guide = readCodeBlockFromGuide.bind(null, 'docs/guides/policy.md')
const reference = readCodeBlockFromGuide.bind(null, 'docs/reference/policy.md')
const serving =
  'trap exit TERM; httpd -p 0.0.0.0:81 -h /www; httpd -p 0.0.0.0:5432 -h /www; httpd -f -p 0.0.0.0:80 -h /www & wait'
/** Tries once, as the container's first act. */
const calling = (target: string): string =>
  `wget -qO- http://${target}/cgi-bin/who > /tmp/first 2>&1; echo ended >> /tmp/first; ${serving}`

const firstCall = (machine: IsolatedMachine, exec: string): Promise<string> =>
  eventually(machine, `${exec} cat /tmp/first`, /ended/)

/** A dropped packet gets no answer, so the caller is still waiting after a second. */
async function assertDropped(
  machine: IsolatedMachine,
  exec: string,
  target: string,
): Promise<void> {
  const script = `${exec} sh -c 'timeout 1 wget -qO- http://${target}/cgi-bin/who; echo status $?'`
  assert.equal(await machine.sh(script), 'status 143')
}

const untilClosed = (...call: Parameters<typeof assertDropped>): Promise<unknown> =>
  until(`${call[2]} is closed`, () =>
    assertDropped(...call).then(
      () => true,
      () => false,
    ),
  )

async function problemsOf(machine: IsolatedMachine): Promise<string> {
  const { problems } = JSON.parse((await machine.tryScript('starling status --json')).stdout)
  return problems
    .map(({ code, message }: Record<string, string>) => `${code} ${message}`)
    .join('\n')
}

await acquireNomadLock()

test('projects', (t) =>
  withTwoMachines('projects', {}, async (pair, images) => {
    const [h1, h2] = pair
    await runOnBothMachines(pair, async (each) => {
      await startDockerd(each, images)
      await configurePodman(each, images)
      await each.installStarling()
      await each.sh('sysctl -w net.bridge.bridge-nf-call-ip{,6}tables=0')
    })
    const [first = '', second = ''] = guide('Start a new cluster with it')
      .replace(/h\d# /g, '')
      .split('\n')
    const printed = await runSetupAndStartAgent(h1, `${first} --dns=false`)
    const invitation = /starling-invitation:\S+/.exec(printed)?.[0] ?? ''
    await runSetupAndStartAgent(h2, `${second.replace('INVITATION', invitation)} --dns=false`)
    await runOnBothMachines(pair, (each) => each.sh('starling up; starling cni install'))
    const addressOf = async (machine: IsolatedMachine, name: string): Promise<string> =>
      /\d+\.\d+\.\d+\.\d+/.exec(await eventually(machine, `starling explain ${name}`))?.[0] ?? ''
    const { claims } = JSON.parse(await h2.sh('starling status --json'))
    const block = findUnusedSlash24(claims[0].prefix, '')
    const db = `${block}.200`
    const podmanDb = `${block}.201`

    const compose = async (
      machine: IsolatedMachine,
      project: string,
      service: string,
      more: string,
    ) => {
      const file = `networks:\n  starling: { external: true }\nservices:\n  ${service}:\n    image: ${webImage}\n    cap_add: [NET_RAW]\n${more.replace(/^/gm, '    ')}\n`
      await machine.write(`/srv/${project}-${service}.yml`, file)
      await machine.sh(`docker compose -p ${project} -f ${project}-${service}.yml up -d`)
    }
    const command = (script: string) =>
      `command: ${JSON.stringify(['sh', '-c', script.replaceAll('$', '$$$$')])}`
    // As in the Compose guide. The default route is then on the project's own network.
    const bothNetworks = 'networks: [default, starling]'

    await t.test('of Compose are closed to others from their first moment', async () => {
      const pinging = `for to in ${db} ${podmanDb}; do ping -i 0.01 $to >> /tmp/pings 2>&1 & done; ${serving}`
      await runOnBothMachines(pair, (each) =>
        compose(each, 'blog', 'web', `networks: [starling]\n${command(pinging)}`),
      )
      const networks = `networks: { default: {}, starling: { ipv4_address: ${db} } }`
      const label = guide('Admit others', 0, { '10.0.1.0/24:5432': `${h1.host.address}:81` })
      await compose(
        h2,
        'shop',
        'db',
        `${networks}\nports: ['8080:80']\n${command(serving)}\n${label}`,
      )
      await eventually(h2, 'starling policy', /shop-db-1.*\n.*isolated, [1-9]\d+ packets dropped/)
      await runOnBothMachines(pair, (each) => assertDropped(each, 'docker exec blog-web-1', db))
    })

    await t.test(
      'of Compose reach themselves on another host from their first moment',
      async () => {
        await compose(h1, 'shop', 'web', `${bothNetworks}\n${command(calling(db))}`)
        // Docker 28 numbers a container's interfaces in no fixed order, so the gateway tells the network.
        const gateway = await h1.sh(
          "docker inspect -f '{{.NetworkSettings.Networks.shop_default.Gateway}}' shop-web-1",
        )
        const routes = await h1.sh('docker exec shop-web-1 ip route')
        assert.equal(/^default via (\S+)/m.exec(routes)?.[1], gateway.trim())
        const own = await addressOf(h1, 'web.shop')
        assert.ok((await firstCall(h1, 'docker exec shop-web-1')).includes(` ${own}\n`))
        assert.equal(
          await observedSourceAddress(h2, { exec: 'docker exec shop-db-1', target: own }),
          db,
        )
      },
    )

    await t.test(
      'admit whom a label names, their host, and clients of published ports',
      async () => {
        await compose(h1, 'ops', 'backup', `${bothNetworks}\n${command(calling(`${db}:5432`))}`)
        assert.match(await firstCall(h1, 'docker exec ops-backup-1'), / \d+\.\d+\.\d+\.\d+\n/)
        await assertDropped(h1, 'docker exec ops-backup-1', db)
        await observedSourceAddress(h1, { target: `${db}:81` })
        await observedSourceAddress(h2, { target: db })
        await observedSourceAddress(h1, {
          exec: 'docker exec blog-web-1',
          target: `${h2.host.address}:8080`,
        })
        assert.match(
          await h1.sh('starling explain backup db --port 5432'),
          /its label starling.allow lets/,
        )
      },
    )

    await t.test('take a one-off container of Compose for its service', async () => {
      const run = `docker compose -p ops -f ops-backup.yml run --rm -T backup`
      await observedSourceAddress(h1, { exec: run, target: `${db}:5432` })
    })

    await t.test("take nothing from an image's labels, and status says so", async () => {
      await h1.sh(`docker commit --change 'LABEL starling.allow=*' shop-web-1 copy:1
        docker run -d --network starling --name copy copy:1 sh -c '${serving}'`)
      await observedSourceAddress(h2, {
        exec: 'docker exec blog-web-1',
        target: await addressOf(h1, 'copy'),
      })
      await assertDropped(h1, 'docker exec copy', db)
      // Compose sets the same project and service as the image has.
      await h1.sh(`docker rm -f copy; sed -i 's/image: .*/image: copy:1/' shop-web.yml
        docker compose -p shop -f shop-web.yml up -d`)
      await observedSourceAddress(h1, { exec: 'docker exec shop-web-1', target: db })
      await assertDropped(h2, 'docker exec blog-web-1', await addressOf(h1, 'web.shop'))
      assert.match(
        await problemsOf(h1),
        /image-label-ignored starling.allow on shop-web-1 .* in a project ignores starling.allow, and any other admits/,
      )
      await h1.sh(`sed -i 's/image: .*/image: ${webImage}/' shop-web.yml
        docker compose -p shop -f shop-web.yml up -d`)
    })

    await t.test(
      "take starling.allow from a container in another one's network, and name its other labels",
      async () => {
        await compose(
          h2,
          'shop',
          'side',
          "network_mode: container:shop-db-1\ncommand: [sleep, inf]\nlabels: ['starling.allow=ops:80', 'starling.routes=10.8.0.0/24']",
        )
        await observedSourceAddress(h1, { exec: 'docker exec ops-backup-1', target: db })
        await until('status names it', async () =>
          /label-on-shared-network .*shop-side-1/.test(await problemsOf(h2)),
        )
        await h2.sh('docker rm -f shop-side-1')
        await until('the problem ends', async () => (await problemsOf(h2)) === '')
        await untilClosed(h1, 'docker exec ops-backup-1', db)
      },
    )

    await t.test('close an open container for the label of one that uses its network', async () => {
      for (const runtime of ['docker', 'podman']) {
        await h2.sh(
          `${runtime} run -d --network starling --name owner ${webImage} sh -c '${serving}'`,
        )
        const target = await containerIpv4Address(h2, `${runtime} exec owner`)
        await observedSourceAddress(h1, { exec: 'docker exec shop-web-1', target })
        await h2.sh(
          `${runtime} run -d --network container:owner --name between ${webImage} sleep inf
          ${runtime} run -d --network container:between --name guest --label starling.allow=ops ${webImage} sleep inf`,
        )
        await untilClosed(h1, 'docker exec shop-web-1', target)
        await observedSourceAddress(h1, { exec: 'docker exec ops-backup-1', target })
        await h2.sh(`${runtime} kill guest; ${runtime} rm guest`)
        await observedSourceAddress(h1, { exec: 'docker exec shop-web-1', target })
        await h2.sh(
          `for each in between owner; do ${runtime} kill $each; ${runtime} rm $each; done`,
        )
      }
    })

    await t.test("take podman's containers in, and its option as their label", async () => {
      await h2.sh(
        reference('Labels in each runtime', 1, {
          IMAGE: `--name pg ${webImage} sh -c '${serving}'`,
          "5432'": `5432,ip=${podmanDb}'`,
        }),
      )
      await observedSourceAddress(h1, {
        exec: 'docker exec ops-backup-1',
        target: `${podmanDb}:5432`,
      })
      await assertDropped(h1, 'docker exec shop-web-1', `${podmanDb}:5432`)
      await h1.sh(
        `podman run -d --network starling --name shop_job_1 --network-alias job ${webImage} sh -c '${calling(db)}'`,
      )
      assert.match(await firstCall(h1, 'podman exec shop_job_1'), / \d+\.\d+\.\d+\.\d+\n/)
      await assertDropped(h1, 'docker exec blog-web-1', await addressOf(h1, 'shop_job_1'))
    })

    await t.test("take the label of podman's network for its containers", async () => {
      await h2.sh(reference('Labels in each runtime', 2))
      await h2.sh(`podman run -d --network closed --name cache ${webImage} sh -c '${serving}'`)
      const target = await addressOf(h2, 'cache')
      await observedSourceAddress(h1, { exec: 'docker exec ops-backup-1', target })
      await assertDropped(h1, 'docker exec shop-web-1', target)
      await h2.sh(`echo starling.allow=shop > labels
        podman run -d --network closed --name filed --label-file labels ${webImage}`)
      assert.match(await problemsOf(h2), /image-label-ignored starling.allow on filed/)
      await h2.sh('podman rm -f filed')
    })

    await t.test(
      "take the label of podman's pod and of its members, and name others on a member",
      async () => {
        await h2.sh(`podman pod create --name pod --network starling --label starling.allow=ops \\
          --infra-image ${pauseImage} --cgroup-parent ${h2.controlGroup}
        podman run -d --pod pod --name same --label starling.allow=ops ${webImage} sleep inf
        podman run -d --pod pod --name member --label starling.allow=shop --label starling.check=80 ${webImage} sh -c '${serving}'`)
        const target = await containerIpv4Address(h2, 'podman exec member')
        await observedSourceAddress(h1, { exec: 'docker exec ops-backup-1', target })
        await observedSourceAddress(h1, { exec: 'docker exec shop-web-1', target })
        await assertDropped(h1, 'docker exec blog-web-1', target)
        assert.match(
          await until('status names it', async () => (await problemsOf(h2)) || undefined),
          /^label-in-pod starling ignores all labels but starling.allow on member, which .*$/,
        )
        await h2.sh('podman rm -f --time 0 member')
        await until('the problem ends', async () => (await problemsOf(h2)) === '')
        await h2.sh('podman pod rm -f --time 0 pod')
      },
    )

    await t.test(
      "refuse a container that podman's database lacks, and follow a drop-in to it",
      async () => {
        // podman 5 reads no drop-ins, so it gets the directory as a flag.
        const moved = 'podman --root /var/lib/moved --runroot /run/moved --tmpdir /run/moved-tmp'
        const run = (network: string) =>
          h2.sh(`${moved} run -d --replace --cgroup-parent ${h2.controlGroup} --network '${network}' --name moved \\
          --label starling.allow=ops ${webImage} sh -c '${serving}'`)
        await h2.sh(`${moved} load --input '${images}'`)
        await assert.rejects(
          run('starling'),
          /cannot find the container's labels: name podman's graphroot/,
        )
        await run('starling:starling.allow=*')
        await until('status names it', async () =>
          /^podman-database-missing .* labels of moved, /.test(await problemsOf(h2)),
        )
        const dropIn = '/etc/containers/storage.conf.d/50-moved.conf'
        await h2.write(dropIn, '[storage]\ngraphroot = "/var/lib/moved"\n')
        await h2.sh(`${moved} restart --time 0 moved`)
        const target = await containerIpv4Address(h2, `${moved} exec moved`)
        await observedSourceAddress(h1, { exec: 'docker exec ops-backup-1', target })
        await assertDropped(h1, 'docker exec shop-web-1', target)
        await until('the problem ends', async () => (await problemsOf(h2)) === '')
        // The drop-in stays: the following containers are still found in the directory that podman 5 uses.
        await h2.sh(`${moved} rm -f --time 0 moved`)
      },
    )

    await t.test(
      'of podman-compose are found, with their labels, whatever a container is called',
      async () => {
        const service = (name: string, more: string) =>
          `  ${name}:\n    image: ${webImage}\n    networks: [starling]\n    ${command(serving)}\n    ${more}\n`
        const named = "container_name: vault\n    labels: ['starling.allow=ops:81']"
        await h2.write(
          '/srv/files.yml',
          `networks:\n  starling: { external: true }\nservices:\n${service('store', named)}${service('web', '')}`,
        )
        await h2.sh('podman-compose -p files -f files.yml up -d')
        const target = await addressOf(h2, 'store.files')
        await observedSourceAddress(h2, { exec: 'podman exec files_web_1', target })
        await observedSourceAddress(h2, {
          exec: 'podman exec vault',
          target: await addressOf(h2, 'web.files'),
        })
        await observedSourceAddress(h1, {
          exec: 'docker exec ops-backup-1',
          target: `${target}:81`,
        })
        await assertDropped(h1, 'docker exec ops-backup-1', target)
      },
    )

    await t.test('of Nomad are its jobs, with an argument as their label', async () => {
      await runOnBothMachines(pair, async (each) => {
        await configureNomad(each, h1.host.address)
        await startNomad(each)
      })
      await eventually(h1, 'nomad node status', /ready.*ready/s)
      const network = reference('Labels in each runtime', 0)
      const group = (name: string, machine: IsolatedMachine, script: string) => `group "${name}" {
        constraint {\nattribute = "\${node.unique.name}"\nvalue = "${machine.host.name}"\n}
        ${network}
        task "${name}" {\ndriver = "docker"\nconfig {\nimage = "${webImage}"\nargs = ${JSON.stringify(['sh', '-c', script])}\n}\n}\n}`
      const run = async (...groups: string[]) => {
        await h1.write('/srv/job.hcl', `job "wiki" {\n${groups.join('\n')}\n}`)
        await eventually(h1, 'nomad job run -detach job.hcl')
      }
      const store = group('store', h2, serving)
      await run(store)
      const target = await addressOf(h1, 'store.wiki')
      await observedSourceAddress(h2, { target })
      await run(store, group('front', h1, calling(target)))
      const inFront = 'docker exec $(docker ps -q --filter name=^front-)'
      assert.match(await firstCall(h1, inFront), / \d+\.\d+\.\d+\.\d+\n/)
      await observedSourceAddress(h1, {
        exec: 'docker exec ops-backup-1',
        target: `${target}:5432`,
      })
      await assertDropped(h1, 'docker exec ops-backup-1', target)
      await assertDropped(h1, inFront, db)
    })

    await t.test('of Nomad include all launches of a job, whatever it is called', async () => {
      const task = `task "t" {\ndriver = "docker"\nconfig {\nimage = "${webImage}"\nargs = ${JSON.stringify(['sh', '-c', serving])}\n}\n}`
      const group = `group "run" {\nconstraint {\nattribute = "\${node.unique.name}"\nvalue = "h1"\n}\nnetwork { mode = "cni/starling" }\n${task}\n}`
      await h1.write('/srv/job.hcl', `job "касса" {\ntype = "batch"\nparameterized {}\n${group}\n}`)
      await h1.sh(`nomad job run -detach job.hcl
        nomad job dispatch -detach касса; nomad job dispatch -detach -id-prefix-template late касса`)
      const [first, second] = (await eventually(h1, 'docker ps -q --filter name=^t-', /\n/)).split(
        '\n',
      )
      const target = await containerIpv4Address(h1, `docker exec ${first}`)
      await observedSourceAddress(h1, { exec: `docker exec ${second}`, target })
      await assertDropped(h1, 'docker exec blog-web-1', target)
    })

    const ofServices = readCodeBlockFromGuide.bind(null, 'docs/reference/services.md')
    const shows = (service: string, text: RegExp) =>
      eventually(h1, `starling services ${service}`, text)
    /** Resolves with the address once so many containers are ready. */
    const ready = async (service: string, count: number): Promise<string> =>
      (await shows(service, new RegExp(`(\\n {2}ready .*){${count}}$`))).split(/\s+/)[1] ?? ''
    const forget = (service: string) => eventually(h1, `starling services ${service} --forget`)

    await t.test(
      'are judged alike through a service address, also from the other network',
      async () => {
        const labels = `labels: { starling.address: auto, starling.check: 80, starling.allow: '${await addressOf(h1, 'backup.ops')}:81' }`
        await compose(h1, 'shop', 'api', `${bothNetworks}\n${command(serving)}\n${labels}`)
        const target = await ready('api.shop', 1)
        assert.equal(
          await observedSourceAddress(h1, { exec: 'docker exec shop-web-1', target }),
          await addressOf(h1, 'web.shop'),
        )
        assert.equal(await observedSourceAddress(h2, { exec: 'docker exec shop-db-1', target }), db)
        await observedSourceAddress(h1, { exec: 'docker exec shop-api-1', target })
        await observedSourceAddress(h1, {
          exec: 'docker exec ops-backup-1',
          target: `${target}:81`,
        })
        for (const name of ['ops-backup-1', 'blog-web-1'])
          await assertDropped(h1, `docker exec ${name}`, target)
        await assertDropped(h2, 'docker exec blog-web-1', target)
        // With its address on the project's own network, a stranger would count as web.
        const side = await h1.sh(
          `docker inspect -f '{{.NetworkSettings.Networks.shop_default.IPAddress}}' shop-web-1`,
        )
        const echoes = () =>
          h1.sh("docker exec shop-api-1 awk '/^Icmp: [0-9]/ { print $2 }' /proc/net/snmp")
        const before = await echoes()
        await h1.sh(`docker run --rm --network shop_default --cap-add NET_ADMIN --cap-add NET_RAW ${webImage} \\
        sh -c 'ip address add ${side}/32 dev lo; ping -c 2 -W 1 -i 0.2 -I ${side} ${target}; echo' | grep '2 packets transmitted'`)
        const api = await h1.sh(
          `docker inspect -f '{{.NetworkSettings.Networks.starling.IPAddress}}' shop-api-1`,
        )
        const spoofing = `POSTROUTING -t nat -p icmp -d ${api} -j SNAT --to-source ${side}`
        await h2.sh(`iptables -I ${spoofing}
        docker run --rm --network host --cap-add NET_RAW ${webImage} sh -c 'ping -c 2 -W 1 -i 0.2 ${api}; echo' | grep '2 packets transmitted'
        iptables -D ${spoofing}`)
        assert.equal(await echoes(), before)
        await h1.sh('docker rm -f shop-api-1')
        await forget('api.shop')
      },
    )

    await t.test('of podman have services, which follow its health checks and stops', async () => {
      const slow = 'httpd -f -p 0.0.0.0:80 -h /www & while :; do sleep 60; done'
      const health = "--health-cmd 'test -e /tmp/well' --health-retries 1 --health-interval disable"
      await h2.sh(
        `podman run -d --network starling --name queue1 --network-alias queue --label starling.address=auto ${health} ${webImage} sh -c '${slow}'`,
      )
      await shows('queue', /not ready +queue1 on h2 .*health check has not passed yet/)
      await h2.sh('podman exec queue1 touch /tmp/well; podman healthcheck run queue1')
      await observedSourceAddress(h1, {
        exec: 'docker exec blog-web-1',
        target: await ready('queue', 1),
      })
      await h2.sh('podman exec queue1 rm /tmp/well; podman healthcheck run queue1 || true')
      await shows('queue', /health check fails/)
      const stop = h2.sh('podman stop --time 60 queue1')
      await shows('queue', /it is stopping/)
      await h2.sh("kill -9 $(podman inspect -f '{{.State.Pid}}' queue1)")
      await stop
      await forget('queue')
    })

    await t.test('of Nomad have services, with arguments as their labels', async () => {
      const task = `task "api" {\ndriver = "docker"\nconfig {\nimage = "${webImage}"\n}\n}`
      const spread = 'constraint {\noperator = "distinct_hosts"\nvalue = "true"\n}'
      await h1.write(
        '/srv/job.hcl',
        `job "chat" {\ngroup "api" {\ncount = 2\n${spread}\n${ofServices('Labels in each runtime')}\n${task}\n}\n}`,
      )
      await h1.sh('nomad job run -detach job.hcl')
      const calls = `for i in $(seq 40); do timeout 5 wget -qO- http://${await ready('api.chat', 2)}/cgi-bin/who; done`
      const answers = `docker exec $(docker ps -q --filter name=^api-) sh -c '${calls}' | cut -d ' ' -f 1 | sort -u | wc -l`
      await eventually(h2, answers, /^2$/)
      await h1.sh('nomad job stop -detach chat')
      await forget('api.chat')
    })

    await t.test('never answered the container that called them all the time', async () => {
      await runOnBothMachines(pair, async (each) => {
        const pings = await each.sh(
          "docker exec blog-web-1 sh -c 'killall -INT ping; sleep .2; cat /tmp/pings'",
        )
        assert.equal(
          pings.match(/\d{3} packets transmitted, 0 packets received/g)?.length,
          2,
          pings,
        )
        await each.sh('starling status --wait')
      })
    })
  }))
