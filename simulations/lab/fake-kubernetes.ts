/**
 * Runs a fake Kubernetes API server on a lab host. It serves tests that need more objects than a real API server could
 * hold on the test machine.
 */

import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { executable, type LabHost } from './host.ts'
import { LineBasedProcess } from './line-program.ts'

export type KubernetesResourcePlural = 'nodes' | 'pods' | 'namespaces' | 'networkpolicies'

export interface KubernetesApiObject {
  readonly metadata: { readonly name: string; readonly namespace?: string }
}

const childScript = new URL('./fake-kubernetes-inside.ts', import.meta.url).pathname

export const fakeKubernetesKey = '6b'.repeat(32)

export class FakeKubernetes implements AsyncDisposable {
  readonly #host: LabHost
  readonly #program: LineBasedProcess
  readonly #pendingAcks: (() => void)[]

  private constructor(host: LabHost, program: LineBasedProcess, pendingAcks: (() => void)[]) {
    this.#host = host
    this.#program = program
    this.#pendingAcks = pendingAcks
  }

  /** Starts the fake API server. It serves `settings` and a key as the contents of starling's Kubernetes Secret. */
  static async start(
    host: LabHost,
    settings: Readonly<Record<string, string>>,
  ): Promise<FakeKubernetes> {
    const account = join(host.directory, 'account')
    await mkdir(account, { recursive: true })
    const waiting: (() => void)[] = []
    const secret = { clusterKey: fakeKubernetesKey, ...settings }
    const command = [process.execPath, childScript, account, JSON.stringify(secret)]
    const program = await LineBasedProcess.startInNamespace(host.namespace, command, () =>
      waiting.shift()?.(),
    )
    const api = new FakeKubernetes(host, program, waiting)
    const status = { addresses: [{ type: 'InternalIP', address: host.address }] }
    await api.put('nodes', [{ metadata: { name: host.name }, status }])
    return api
  }

  put<T extends KubernetesApiObject>(
    plural: KubernetesResourcePlural,
    objects: readonly T[],
  ): Promise<void> {
    return this.#send(['MODIFIED', plural, objects])
  }

  delete(plural: KubernetesResourcePlural, objects: readonly KubernetesApiObject[]): Promise<void> {
    return this.#send(['DELETED', plural, objects])
  }

  /** Leaves requests for this kind of resource unanswered until `releaseRequests` is called. */
  holdRequests(plural: KubernetesResourcePlural): Promise<void> {
    return this.#send(['IGNORE', plural, []])
  }

  releaseRequests(plural: KubernetesResourcePlural): Promise<void> {
    return this.#send(['ANSWER', plural, []])
  }

  /**
   * Starts the host's agent as if it were in a Pod, with a service account under /run/secrets. The mount over /run
   * does not affect this machine, because `ip netns exec` creates a mount namespace.
   */
  async startAgent(options: readonly string[] = [], program = executable): Promise<void> {
    const { directory } = this.#host
    const secrets = '/run/secrets/kubernetes.io'
    const script = `#!/bin/sh -e
mount -t tmpfs none /run; mkdir -p ${secrets}; ln -s '${directory}/account' ${secrets}/serviceaccount
KUBERNETES_SERVICE_HOST=127.0.0.1 KUBERNETES_SERVICE_PORT=6443 exec '${program}' "$@"\n`
    await writeFile(join(directory, 'in-pod'), script, { mode: 0o755 })
    await this.#host.startAgent(['--kubernetes', ...options], join(directory, 'in-pod'))
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#program.stop()
  }

  #send(change: readonly unknown[]): Promise<void> {
    this.#program.send(JSON.stringify(change))
    return new Promise((resolve) => this.#pendingAcks.push(resolve))
  }
}
