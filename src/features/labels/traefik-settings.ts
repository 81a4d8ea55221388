/** Reads the places from which a Traefik in a container may take its static settings. */

import { posix } from 'node:path'
import { asStrings, type JsonObject, objectOrEmpty } from '../../wire/files/foreign-json.ts'
import { type DockerClient, isDockerErrorResponse, readBody } from '../docker/docker-client.ts'

const fileBytesMax = 1_048_576

/** Returns its arguments, variables and files. `details` is Docker's description of the container. */
export async function readTraefikSettings(
  engine: Pick<DockerClient, 'openStream'>,
  { Id, Args, Config }: JsonObject,
): Promise<string[]> {
  const { Env, WorkingDir } = objectOrEmpty(Config)
  const args = asStrings(Args) ?? []
  const variables = asStrings(Env) ?? []
  const variable = (name: string) =>
    variables.find((each) => each.startsWith(`${name}=`))?.slice(name.length + 1)
  const [, named] = /--configfile[= ]["']?([^\s"']+)/i.exec(args.join(' ')) ?? []
  const folders = [
    '/etc/traefik',
    variable('XDG_CONFIG_HOME'),
    `${variable('HOME') ?? '/root'}/.config`,
    '.',
  ]
  const paths = folders.flatMap((folder) =>
    folder ? ['toml', 'yaml', 'yml'].map((type) => `${folder}/traefik.${type}`) : [],
  )
  for (const path of [...(named ? [named] : []), ...paths]) {
    const query = new URLSearchParams({ path: posix.resolve('/', String(WorkingDir ?? ''), path) })
    // Docker sends a tar archive, in which the file's text stands as it is.
    const archive = await engine.openStream('GET', `/containers/${Id}/archive?${query}`).then(
      async (answer) => (await readBody(answer, fileBytesMax)) ?? '',
      (thrown) => {
        if (!isDockerErrorResponse(thrown)) throw thrown
      },
    )
    // Traefik takes all its settings from the first file that it finds.
    if (archive !== undefined) return [archive]
  }
  return [...args, ...variables]
}
