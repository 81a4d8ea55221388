/** Refuses a bind mount whose source is missing on its host, where Docker would create an empty folder. */

import { errorMessageOf } from '../../../ports/errors.ts'
import { isDockerErrorResponse } from '../../docker/docker-client.ts'
import { refusal } from './checks.ts'
import type { Findings } from './findings.ts'

/** dockerd checks a container's mounts as root, and only then finds that it lacks this image. */
const missingImage = `sha256:${'0'.repeat(64)}`

export async function assertBindSources(
  { project, host }: Findings,
  services: readonly string[],
): Promise<void> {
  const binds = services.flatMap((name) =>
    (project.services.get(name)?.volumes ?? []).flatMap(({ type, source = '' }) =>
      type === 'bind' ? { name, source } : [],
    ),
  )
  if (binds.length === 0) return
  const Mounts = binds.map(({ source }, at) => ({ Type: 'bind', Source: source, Target: `/${at}` }))
  const message = await host.engine
    .call('POST', '/containers/create', { Image: missingImage, HostConfig: { Mounts } })
    .then(String, (thrown) =>
      isDockerErrorResponse(thrown) ? errorMessageOf(thrown) : Promise.reject(thrown),
    )
  const missing = binds.find(({ source }) => message.endsWith(`does not exist: ${source}`))
  if (missing)
    throw refusal(
      `${missing.name} mounts ${missing.source}, which ${host.name} lacks: create it there, or list a file under configs, which travel with the command`,
    )
}
