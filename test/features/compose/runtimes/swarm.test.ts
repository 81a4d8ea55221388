/** Compares drawn stack files with a real Swarm, and follows the guide that leaves it. `SEED=100 CASES=20` draws others. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '../../../../simulations/sim/random.ts'
import { withLab } from '../../../e2e/lab.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { randomSeed } from '../../../seed.ts'
import { ComposeLab, formCluster } from './hosts.ts'
import { allowLogins } from './ssh.ts'
import { assertSameAsSwarm, exitFile, formSwarm, listStack, obedient } from './swarm.ts'

const cases = Number(process.env.CASES ?? 2)
const guide = (title: string) =>
  readCodeBlockFromGuide('docs/guides/swarm.md', title).replace(/^h1# /gm, '')

function drawService(random: Random, hostNames: readonly string[]) {
  const host = random.pick(hostNames)
  const { isPlaced, ...placement } = random.pick([
    { isPlaced: false, replicas: random.pick([1, 3]) },
    { isPlaced: true, mode: 'global' },
    { isPlaced: true, mode: 'global', placement: { constraints: [`node.hostname != ${host}`] } },
    {
      isPlaced: true,
      replicas: random.pick([1, 2]),
      placement: { constraints: [`node.hostname==${host}`] },
    },
    { isPlaced: true, replicas: 2, placement: { max_replicas_per_node: 1 } },
  ])
  const keys = {
    ...obedient,
    networks: random.pick([['front'], ['back'], ['front', 'back']]),
    environment: {
      SERVICE: '{{.Service.Name}}',
      ...(!('mode' in placement) ? { SLOT: '{{ .Task.Slot }}' } : { HOST: '{{.Node.Hostname}}' }),
    },
    deploy: {
      ...placement,
      ...random.pick([{}, { endpoint_mode: 'dnsrr' }, { update_config: { order: 'start-first' } }]),
      ...random.pick([
        {},
        ...['any', 'on-failure', 'none'].map((condition) => ({
          restart_policy: { condition, delay: '1s' },
        })),
      ]),
      ...(random.chance(0.5) && { labels: { 'example.rule': 'Host(`a`) $$x' } }),
      ...(random.chance(0.5) && {
        resources: { limits: { memory: '64M' }, reservations: { memory: '16M' } },
      }),
    },
  }
  return { isPlaced, keys }
}

test('stack files mean what they mean to Swarm', (t) =>
  withLab('stack-files', async (lab) => {
    await using site = await ComposeLab.create(lab)
    const h1 = await site.boot('ufw', 5)
    const h2 = await site.boot('ufw', 5)
    const hosts = [h1, h2] as const
    await formCluster(hosts)
    await formSwarm(hosts)
    await allowLogins(h1, [h2])
    const deployInSwarm = (file: string, name: string) =>
      h1.sh(`docker stack deploy --resolve-image never -c ${file} ${name}`)

    for (let seed = randomSeed; seed < randomSeed + cases; seed += 1)
      await t.test(`SEED=${seed}`, async () => {
        const random = new Random(seed)
        const services = ['a', 'b', 'c', 'd']
        const drawn = new Map(
          services.map((name) => [
            name,
            drawService(
              random,
              hosts.map(({ host }) => host.name),
            ),
          ]),
        )
        const file = {
          services: Object.fromEntries(Array.from(drawn, ([name, { keys }]) => [name, keys])),
          networks: { front: { driver: 'overlay' }, back: {} },
        }
        await h1.write('/root/drawn.yml', JSON.stringify(file))
        await using _stacks = {
          async [Symbol.asyncDispose]() {
            await h1.sh(
              'docker stack rm swarm; starling compose --cluster -p ours -f drawn.yml down -v',
            )
            for (const host of hosts)
              await eventually(host, 'docker network ls; docker ps', /^(?!.*swarm_)/s)
          },
        }
        await deployInSwarm('drawn.yml', 'swarm')
        await h1.sh('starling compose --cluster -p ours -f drawn.yml up -d')
        const subject = { services, placed: services.filter((name) => drawn.get(name)?.isPlaced) }
        await assertSameAsSwarm(hosts, subject)

        const codes = new Map(services.map((name) => [name, random.pick([0, 1])]))
        const running = [...(await listStack(hosts, 'swarm')), ...(await listStack(hosts, 'ours'))]
        for (const { host, Id, service = '' } of running)
          await host.sh(`docker exec ${Id} sh -c 'echo ${codes.get(service)} > ${exitFile}'`)
        // Swarm has decided once each task has ended, and all that it wants are running again.
        const ended = running.filter(
          ({ Config }) => 'com.docker.swarm.task.id' in Config.Labels,
        ).length
        await eventually(
          h1,
          `docker stack ps swarm --format '{{.CurrentState}}' | grep -cE 'Complete|Failed'`,
          new RegExp(`^${ended}$`),
        )
        await eventually(
          h1,
          `docker stack ps swarm --format '{{.CurrentState}}'`,
          /^((Running|Complete|Failed).*\n?)+$/,
        )
        await assertSameAsSwarm(hosts, subject)
      })

    await t.test(
      'the guide moves a stack with its volume, while another stays in Swarm',
      async () => {
        const db = { image: 'stand-in', volumes: ['data:/www/data'] }
        const file = (keys: object) =>
          JSON.stringify({
            services: {
              web: { image: 'stand-in', networks: ['default', 'public'] },
              db: { ...db, ...keys },
            },
            volumes: { data: {} },
            networks: { public: { external: true }, default: { driver: 'overlay' } },
          })
        // Swarm has happened to choose h2.
        await h1.write(
          '/root/shop.yml',
          file({ deploy: { placement: { constraints: [`node.hostname == ${h2.host.name}`] } } }),
        )
        await h1.write(
          '/root/blog.yml',
          JSON.stringify({
            services: {
              web: { image: 'stand-in', deploy: { mode: 'global' }, networks: ['outside'] },
            },
            networks: { outside: { name: 'host', external: true } },
          }),
        )
        await h1.sh('docker network create -d overlay public')
        for (const name of ['shop', 'blog']) await deployInSwarm(`${name}.yml`, name)
        await eventually(
          h2,
          `docker exec $(docker ps -qf name=shop_db) sh -c 'echo orders > /www/data/table'`,
        )
        const blog = await eventually(h2, 'docker ps -qf name=blog_web', /./)
        await h1.write('/root/shop.yml', file({}))
        const early = await h1.tryScript('starling compose --cluster -p shop -f shop.yml up -d')
        assert.match(early.stderr, /Swarm still runs shop/)

        assert.match(await h1.sh(guide('Move a stack')), new RegExp(`${h2.host.name} +up db`))
        const read = 'docker exec shop-web-1 wget -qO- shop_db/data/table'
        await eventually(h1, read, /^orders$/)
        assert.equal(await h2.sh('docker ps -qf name=blog_web'), blog)
        await h1.sh(guide('Move a stack').replaceAll('shop', 'blog'))
        await h2.sh(`docker exec blog-web-1 ip address | grep ${h2.host.address}`)
        for (const host of [h2, h1]) await host.sh(guide('Dissolve the Swarm'))
        await h2.boot()
        await eventually(h1, read, /^orders$/)
        assert.match(
          await h1.sh('starling compose --cluster -p shop -f shop.yml ps'),
          /same\n.*same$/,
        )
        await eventually(h1, 'starling status --cluster', /^OK/)
      },
    )
  }))
