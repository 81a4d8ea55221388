/** Derives a release's addresses from the repository in which the workflow runs. */

export interface Repository {
  readonly url: string
  /** The host name of its container registry. */
  readonly registry: string
  /** The name of its image, without a tag. */
  readonly image: string
}

/** Returns undefined outside a workflow. */
export function repositoryOf(env: NodeJS.ProcessEnv): Repository | undefined {
  const { GITHUB_SERVER_URL: server, GITHUB_REPOSITORY: name } = env
  if (!server || !name) return undefined
  const { host } = new URL(server)
  // GitHub Enterprise has its registry on a subdomain.
  const registry = host === 'github.com' ? 'ghcr.io' : `containers.${host}`
  return { url: `${server}/${name}`, registry, image: `${registry}/${name.toLowerCase()}` }
}
