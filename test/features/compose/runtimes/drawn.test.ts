/** Compares drawn projects on two hosts with plain Compose on one. `SEED=100 CASES=50` draws others. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '../../../../simulations/sim/random.ts'
import { withLab } from '../../../e2e/lab.ts'
import { randomSeed } from '../../../seed.ts'
import { compareWithCompose } from './comparison.ts'
import { drawProjects, externalNetwork } from './draw-projects.ts'
import { ComposeLab, formCluster } from './hosts.ts'

const cases = Number(process.env.CASES ?? 3)

test('drawn projects behave as on one host', (t) =>
  withLab('spread-drawn', async (lab) => {
    await using site = await ComposeLab.create(lab)
    const h1 = await site.boot('Docker 20.10', randomSeed % 2 === 0 ? 5 : 2)
    const h2 = await site.boot('ufw', randomSeed % 2 === 0 ? 2 : 5)
    const reference = await site.boot('ufw', 5)
    const cluster = [h1, h2] as const
    await formCluster(cluster, '--isolate')
    await reference.sh(`docker network create ${externalNetwork}`)
    for (let seed = randomSeed; seed < randomSeed + cases; seed += 1)
      await t.test(`SEED=${seed}`, async (t) => {
        const random = new Random(seed)
        const projects = drawProjects(random)
        // The operator may have created the external network on any of the hosts, and must have for a named interface.
        const isRequired = projects.some(({ file }) => file.includes(`to-${externalNetwork}`))
        for (const host of cluster)
          await host.sh(`docker network prune -f --filter label=drawn
            ${random.chance(0.5) || isRequired ? `docker network create --label drawn ${externalNetwork}` : ''}`)
        const { compared, differences, known } = await compareWithCompose(
          { reference, cluster, router: site.router },
          projects,
        )
        t.diagnostic(`${compared} probes, ${known.length} known differences`)
        const files = projects.map(({ file, hosts }) =>
          JSON.stringify({ hosts, ...JSON.parse(file) }),
        )
        assert.ok(differences.length === 0, [...differences, ...files].join('\n'))
      })
  }))
