/** Builds the images that the runtimes load, without a registry. */

import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { copyPrograms } from '../../simulations/chaos/image.ts'
import { buildOrReuseImage } from '../../simulations/chaos/kept-image.ts'
import { Dockerd } from '../../simulations/lab/dockerd.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { run } from '../../simulations/lab/programs.ts'
import { version } from '../../src/config/version.ts'

export const starlingImage = `starling:${version}`
/**
 * A busybox web server on port 80. /cgi-bin/who returns its host name and the client's address, and /big returns 1 MiB.
 */
export const webImage = 'web:1'
export const pauseImage = 'pause:1'

/**
 * Saves the test images `webImage` and `pauseImage` to an archive, and returns its path. Also adds a starling image
 * for each entry of `builds`, which maps an image tag to the source checkout to build.
 */
export async function saveImages(
  lab: Lab,
  builds: Readonly<Record<string, string>> = {},
): Promise<string> {
  const archive = join(lab.directory, 'images.tar')
  const dockerd = await Dockerd.startIsolated(`${lab.name}-images`)
  try {
    const { docker } = dockerd
    const files = await buildBusyboxArchive(join(lab.directory, 'busybox'))
    const commands = {
      [webImage]: 'httpd -f -p 0.0.0.0:80 -h /www',
      [pauseImage]: 'sleep inf',
    }
    for (const [tag, command] of Object.entries(commands)) {
      // Trap SIGTERM so that the container can be stopped. PID 1 ignores the signal unless it has a handler.
      const changes = [`CMD trap exit TERM; ${command} & wait`, 'ENV PATH=/bin']
      await docker.run('import', ...changes.flatMap((each) => ['--change', each]), files, tag)
    }
    for (const [tag, sources] of Object.entries(builds))
      await buildOrReuseImage(docker, tag, sources)
    await docker.run('save', '--output', archive, ...Object.keys({ ...commands, ...builds }))
    return archive
  } finally {
    await dockerd.remove()
  }
}

async function buildBusyboxArchive(root: string): Promise<string> {
  await copyPrograms(root, ['busybox'])
  await addWebServer(root)
  await run(['tar', '--create', '--file', `${root}.tar`, '--directory', root, '.'])
  return `${root}.tar`
}

/** Adds busybox's commands, and the files that its httpd serves. */
export async function addWebServer(root: string): Promise<void> {
  for (const each of ['tmp', 'www/cgi-bin']) await mkdir(join(root, each), { recursive: true })
  const who = '#!/bin/sh\nprintf "\\n%s %s\\n" "$(hostname)" "$REMOTE_ADDR"\n'
  await writeFile(join(root, 'www/cgi-bin/who'), who, { mode: 0o755 })
  await writeFile(join(root, 'www/big'), Buffer.alloc(2 ** 20))
  await run(['chroot', root, '/bin/busybox', '--install', '-s', '/bin'])
}
