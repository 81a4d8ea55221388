/** Sends packets from and to a container that waits for other hosts to learn of its reused address. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import type { TestPod } from '../compiler-fixture.ts'
import { PolicyTestbed } from '../testbed.ts'

const places = {
  held: { addresses: ['192.168.1.1', 'fd00:1::1'], node: 0 },
  neighbour: { addresses: ['192.168.1.2', 'fd00:1::2'], node: 0 },
  remote: { addresses: ['192.168.1.3', 'fd00:1::3'], node: 1 },
  outside: { addresses: ['10.9.0.1', 'fd00:9::1'], node: 1 },
} as const

test("a held container reaches its own host's containers, and with projects what is outside the pool", () =>
  withLab('held', async (lab) => {
    const testbed = await PolicyTestbed.build(lab, Object.values(places))
    const pods = Object.entries(places).map(
      ([name, place]): TestPod => ({ name: `x/${name}`, labels: {}, ports: [], ...place }),
    )
    for (const mode of ['projects', 'policies'] as const) {
      await testbed.applyState({ namespaces: {}, pods, policies: [] }, (layout) => ({
        ...layout,
        mode,
        containers: layout.containers.map((each) => ({
          ...each,
          isBlockedAfterReuse: each.name === 'x/held',
        })),
      }))
      const verdicts = [
        ['neighbour', true],
        ['remote', false],
        ['outside', mode === 'projects'],
      ] as const
      const probes = verdicts.flatMap(([name, isExpected]) =>
        places[name].addresses.flatMap((peer, at) => {
          const own = places.held.addresses[at] ?? ''
          const ends = [
            { from: own, to: peer },
            { from: peer, to: own },
          ]
          return ends.map((each) => ({ ...each, protocol: 'udp' as const, port: 80, isExpected }))
        }),
      )
      assert.deepEqual(await testbed.findMismatches(probes), [])
    }
  }))
