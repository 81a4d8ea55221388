/** Tests the owner of the fast path's table with several versions of nft, which word their errors differently. */

import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { debianTesting } from '../../../../setup/debian-testing.ts'
import { nftIn, nftOf } from '../../../../setup/other-nft.ts'
import { runInNamespace } from '../../../../simulations/lab/iproute.ts'
import { environmentForChildPrograms } from '../../../../src/adapters/firewall/program.ts'
import { OwnedTable } from '../../../../src/features/fast-path/owned-table.ts'
import { withLab } from '../../../e2e/lab.ts'

const programs = {
  'this machine': ['/usr/sbin/nft'],
  'Debian 13': await nftOf('trixie'),
  'Debian testing': nftIn(await debianTesting()),
}

test('a table is written whole or not at all, and goes with its owner', (t) =>
  withLab('owned-table', async (lab) => {
    const { namespace, directory } = await lab.addHost()
    await mkdir(directory, { recursive: true })
    environmentForChildPrograms.PATH = `${directory}:${environmentForChildPrograms.PATH}`
    const useNft = (words: readonly string[]) =>
      writeFile(
        join(directory, 'nft'),
        `#!/bin/sh\nexec ip netns exec ${namespace} ${words.join(' ')} "$@"\n`,
        { mode: 0o755 },
      )
    const listChains = async () =>
      (await runInNamespace(namespace, 'nft', 'list chains')).match(/(?<=chain )\w+/g)
    const table = new OwnedTable('inet owned', () => assert.fail('the owner has ended'))

    for (const [origin, words] of Object.entries(programs))
      await t.test(`with the nft of ${origin}`, async () => {
        await useNft(words)
        for (const chain of ['first', 'second']) {
          await table.replace([`add chain inet owned ${chain}`])
          assert.deepEqual(await listChains(), [chain])
        }
        const broken = ['add chain inet owned third', 'add rule inet owned absent accept']
        await assert.rejects(table.replace(broken), /^Error: nft: Error: .*No such file/)
        assert.equal(await listChains(), null)
        await table.replace(['add chain inet owned fourth'])
        await table.remove()
        assert.equal(await listChains(), null)
      })

    await t.test('the nft of Debian 11 is too old', async () => {
      await useNft(await nftOf('bullseye'))
      await assert.rejects(table.replace([]), /unknown table option owner/)
    })
  }))
