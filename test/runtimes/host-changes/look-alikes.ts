/** Plants files of the operator beside those that starling writes, and checks that they survive. */

import assert from 'node:assert/strict'
import type { DockerHost } from '../docker-host.ts'

const network = { name: 'mine', plugins: [{ type: 'bridge', ipam: { type: 'starling-ipam' } }] }

/** These have the very names that starling would use, or lie where a shortened path leads. */
const namesakes = {
  '/etc/cni/net.d/10-mine.conflist': JSON.stringify({ cniVersion: '1.0.0', ...network }),
  '/opt/cni/bin/starling-ipam': '#!/bin/sh',
  '/opt/cni/bin/starling-plugins/notes': 'mine',
  '/usr/local/libexec/netavark/starling': '#!/bin/sh',
  '/etc/modules-load.d/starling-br_netfilter.conf': '# mine',
  '/etc/systemd/system/starling.service.d/iptables-legacy.conf': '# mine',
  '/var/lib/starling-backup/identity': 'mine',
  '/var/lib/database/table': 'mine',
}

const ownDirectories = '/etc/starling /var/lib/starling /var/lib/docker/volumes/starling*/_data'

export async function plantNamesakes(host: DockerHost): Promise<void> {
  for (const [path, text] of Object.entries(namesakes)) await host.write(path, `${text}\n`)
  const paths = Object.keys(namesakes).join(' ')
  await host.sh(`chmod 644 ${paths}; sha256sum ${paths} > namesakes; : > copies`)
}

/** Copies each file in starling's own directories, as an operator does before an edit. */
export const plantCopies = (host: DockerHost): Promise<string> =>
  host.sh(`for file in $(find ${ownDirectories} -type f ! -name '*.draft' ! -name '*.orig' ! -name '*.tmp*' 2> /dev/null); do
      for copy in $file.draft $file.orig; do
        [ -e $copy ] || ! cp $file $copy || sha256sum $copy >> copies
      done
    done`)

export async function assertLookAlikesSurvive(host: DockerHost): Promise<void> {
  const { exitCode, stdout } = await host.tryScript(
    'cat namesakes copies | sha256sum --check --quiet',
  )
  assert.equal(exitCode, 0, `the operator has lost files:\n${stdout}`)
}

/** Also removes the directories that only the copies have kept. */
export const removeCopies = (host: DockerHost): Promise<string> =>
  host.sh(`cut -d ' ' -f 3 copies | xargs -r rm; : > copies
    rmdir {/var/lib/starling,/var/lib/docker/volumes/starling/_data}/lists /var/lib/starling /etc/starling 2> /dev/null || true`)
