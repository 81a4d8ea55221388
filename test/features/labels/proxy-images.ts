/** Makes the images that docs/guides/proxies.md names, from the real Traefik, Prometheus and nginx. */

import { cp, mkdir, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { runtimesDirectory } from '../../../setup/runtimes.ts'
import { copyPrograms } from '../../../simulations/chaos/image.ts'
import type { Lab } from '../../../simulations/lab/lab.ts'
import { run } from '../../../simulations/lab/programs.ts'
import { readCodeBlockFromGuide } from '../../runtimes/guide.ts'
import { addWebServer } from '../../runtimes/images.ts'

export const proxiesGuide = readCodeBlockFromGuide.bind(null, 'docs/guides/proxies.md')

/** Imports the archive of `saveProxyPrograms`. As the official image does, Prometheus runs as nobody. */
export const importProxyImages = `docker import -c 'ENTRYPOINT ["traefik", "--global.checknewversion=false"]' proxies.tar traefik:v3
  id=$(docker create traefik:v3); rm proxies.tar
  docker commit -c 'ENTRYPOINT ["prometheus"]' -c 'USER 65534' -c 'WORKDIR /tmp' $id prometheus; docker rm $id`

export const listShared = `docker -H unix:///run/starling/shared/labels/docker.sock ps --format '{{.Names}}' | sort | xargs`

export async function saveProxyPrograms({ directory }: Lab): Promise<string> {
  const root = join(directory, 'proxies')
  await copyPrograms(root, ['busybox', 'prometheus'])
  await addWebServer(root)
  await cp(join(runtimesDirectory, 'bin/traefik'), join(root, 'usr/bin/traefik'))
  for (const each of ['run', 'var']) await mkdir(join(root, each), { recursive: true })
  await symlink('../run', join(root, 'var/run'))
  await run(['chmod', '1777', join(root, 'tmp')])
  await run(['tar', '--create', '--file', `${root}.tar`, '--directory', root, '.'])
  return `${root}.tar`
}
