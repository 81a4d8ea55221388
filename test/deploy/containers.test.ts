/**
 * Checks that the Nomad job, the compose file and the Kubernetes manifest give an agent what docs/reference/container.md says it
 * needs.
 */

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { before, describe, it } from 'node:test'
import { parseArgs } from 'node:util'
import { parse as parseHcl } from '@cdktf/hcl2json'
import type { DaemonSet } from 'kubernetes-types/apps/v1.js'
import type { Container, PodSpec } from 'kubernetes-types/core/v1.js'
import { parseAllDocuments, parse as parseYaml } from 'yaml'
import { checkMemoryLimit } from '../../src/adapters/host/memory.ts'
import { environmentVariableOf } from '../../src/config/names.ts'
import { settingsSchema } from '../all-features.ts'

/** What a container is given, whoever starts it. */
interface Given {
  readonly network: string | undefined
  readonly processes: string | undefined
  readonly readOnly: boolean | undefined
  readonly dropped: readonly string[]
  readonly added: readonly string[]
  /** source:target[:options] */
  readonly mounts: readonly string[]
}

interface Service {
  readonly network_mode: string
  readonly pid: string
  readonly read_only: boolean
  readonly cap_drop: readonly string[]
  readonly cap_add: readonly string[]
  readonly security_opt: readonly string[]
  readonly volumes: readonly string[]
  readonly restart: string
  readonly healthcheck?: unknown
}

interface Mount {
  readonly source: string
  readonly target: string
  readonly readonly?: boolean
  readonly bind_options?: readonly { readonly propagation: string }[]
}

interface Config {
  readonly network_mode: string
  readonly pid_mode: string
  readonly readonly_rootfs: boolean
  readonly cap_drop: readonly string[]
  readonly cap_add: readonly string[]
  readonly security_opt: readonly string[]
  readonly mount: readonly Mount[]
  readonly healthchecks?: unknown
}

/** The parser returns each block as a list, because it may occur several times. */
interface Job {
  readonly type: string
  readonly group: {
    readonly agent: readonly {
      readonly network: readonly {
        readonly port: { readonly peers: readonly { static: number }[] }
      }[]
      readonly task: { readonly starling: readonly Task[] }
    }[]
  }
}

interface Task {
  readonly driver: string
  readonly env: readonly Readonly<Record<string, string>>[]
  readonly config: readonly Config[]
  readonly resources: readonly { readonly memory: number }[]
}

const read = (name: string): Promise<string> =>
  readFile(join(import.meta.dirname, '../..', name), 'utf8')
const variables = settingsSchema.keys.map(environmentVariableOf)

describe("the agent's container", () => {
  let needed: Given

  before(async () => {
    needed = commandLine(await read('docs/reference/container.md'))
    assert.ok(needed.mounts.length > 0, 'the page has the command')
  })

  it('has in the compose file exactly what the page says', async () => {
    const file = parseYaml(await read('deploy/docker/docker-compose.yml')) as {
      services: { starling: Service }
    }
    const { starling } = file.services
    // Docker's socket is mounted only if .env names it.
    const optional = /^\$\{STARLING_DOCKER_SOCKET:-\/dev\/null\}:/
    const { mounts, ...rest } = ofService(starling)
    assert.deepEqual({ ...rest, mounts: mounts.filter((each) => !optional.test(each)) }, needed)
    assert.deepEqual(starling.security_opt, ['no-new-privileges:true'])
    assert.equal(starling.restart, 'on-failure')
    assert.equal(starling.healthcheck, undefined, "the image's own")
  })

  it('has in the Nomad job exactly what the page says', async () => {
    const name = 'deploy/nomad/starling.nomad.hcl'
    const { job } = (await parseHcl(name, await read(name))) as { job: { starling: Job[] } }
    const [starling] = job.starling
    const [group] = starling?.group.agent ?? []
    const [task] = group?.task.starling ?? []
    const [config] = task?.config ?? []
    assert.ok(group && task && config)
    assert.equal(starling?.type, 'system', 'one on each client')
    assert.equal(task.driver, 'docker')
    assert.deepEqual(ofConfig(config), needed)
    assert.deepEqual(config.security_opt, ['no-new-privileges:true'])
    assert.equal(config.healthchecks, undefined, "the image's own")
    const port = group.network[0]?.port.peers[0]?.static
    assert.deepEqual([String(port)], settingsSchema.fieldOf('port').default)
    assert.equal(checkMemoryLimit((task.resources[0]?.memory ?? 0) * 2 ** 20), undefined)
    for (const name of Object.keys(task.env[0] ?? {})) assert.ok(variables.includes(name), name)
  })

  it('has in the Kubernetes manifest what the page says and the CNI directories, but nothing for Docker', async () => {
    const documents = parseAllDocuments(await read('deploy/kubernetes/starling.yaml'))
    const objects = documents.map((each) => each.toJS())
    const daemonSet: DaemonSet = objects.find(({ kind }) => kind === 'DaemonSet')
    const { spec: pod } = daemonSet.spec?.template ?? assert.fail()
    const [agent, ...more] = pod?.containers ?? []
    assert.ok(pod && agent)
    assert.deepEqual(more, [])
    const forDocker = '/run/docker/plugins:/run/docker/plugins'
    const volume = 'starling:/var/lib/starling'
    assert.ok([forDocker, volume].every((mount) => needed.mounts.includes(mount)))
    const mounts = [
      ...needed.mounts.filter((mount) => mount !== forDocker && mount !== volume),
      '/var/lib/starling:/var/lib/starling',
      '/run/xtables.lock:/run/xtables.lock',
      '/opt/cni/bin:/opt/cni/bin',
      '/etc/cni/net.d:/etc/cni/net.d',
    ].sort()
    // Another user may own the node's CNI directories.
    const added = [...needed.added, 'DAC_OVERRIDE'].sort()
    assert.deepEqual(ofPod(pod, agent), { ...needed, added, mounts })
    assert.equal(agent.securityContext?.allowPrivilegeEscalation, false)
    // This is Docker's default.
    assert.deepEqual(pod.securityContext, { seccompProfile: { type: 'RuntimeDefault' } })
    const [plugin] = pod.initContainers ?? []
    assert.ok(plugin)
    const installer = ofPod(pod, plugin)
    assert.deepEqual(
      [installer.added, installer.dropped, installer.readOnly],
      [['DAC_OVERRIDE'], ['ALL'], true],
    )
    assert.deepEqual(installer.mounts, ['/opt/cni/bin:/opt/cni/bin'])
  })
})

/** Reads the last command on the page that runs an agent for a host. */
function commandLine(page: string): Given {
  const command = page.match(/docker run -d (?:.*\\\n)+.*/g)?.at(-1) ?? ''
  const several = { type: 'string', multiple: true } as const
  const { values } = parseArgs({
    args: command.replaceAll('\\\n', ' ').split(/\s+/).slice(3),
    allowPositionals: true,
    strict: false,
    options: {
      name: { type: 'string' },
      restart: { type: 'string' },
      network: { type: 'string' },
      pid: { type: 'string' },
      'read-only': { type: 'boolean' },
      'cap-drop': several,
      'cap-add': several,
      volume: several,
    },
  })
  const list = (value: unknown): string[] => [value ?? []].flat().map(String).sort()
  return {
    network: values.network as string | undefined,
    processes: values.pid as string | undefined,
    readOnly: values['read-only'] as boolean | undefined,
    dropped: list(values['cap-drop']),
    added: list(values['cap-add']),
    mounts: list(values.volume),
  }
}

const ofService = (service: Service): Given => ({
  network: service.network_mode,
  processes: service.pid,
  readOnly: service.read_only,
  dropped: service.cap_drop,
  added: service.cap_add.toSorted(),
  mounts: service.volumes
    .map((each) => each.replace(/\$\{STARLING_NETNS_MODE.*/, 'ro,rslave'))
    .sort(),
})

const ofConfig = (config: Config): Given => ({
  network: config.network_mode,
  processes: config.pid_mode,
  readOnly: config.readonly_rootfs,
  dropped: config.cap_drop,
  added: config.cap_add.toSorted(),
  mounts: config.mount
    .map(({ source, target, readonly, bind_options }) => {
      const options = [readonly ? 'ro' : [], bind_options?.[0]?.propagation ?? []].flat()
      return [source, target, options.length > 0 ? options.join(',') : []].flat().join(':')
    })
    .sort(),
})

function ofPod(pod: PodSpec, { securityContext, volumeMounts = [] }: Container): Given {
  const paths = new Map(pod.volumes?.map(({ name, hostPath }) => [name, hostPath?.path]))
  return {
    network: pod.hostNetwork ? 'host' : undefined,
    processes: pod.hostPID ? 'host' : undefined,
    readOnly: securityContext?.readOnlyRootFilesystem,
    dropped: securityContext?.capabilities?.drop ?? [],
    added: (securityContext?.capabilities?.add ?? []).toSorted(),
    mounts: volumeMounts
      .map(({ name, mountPath, readOnly, mountPropagation }) => {
        const propagation = mountPropagation === 'HostToContainer' ? 'rslave' : []
        const options = [readOnly ? 'ro' : [], propagation].flat()
        return [paths.get(name), mountPath, options.length > 0 ? options.join(',') : []]
          .flat()
          .join(':')
      })
      .sort(),
  }
}
