/** Connects the file writer of a simulated agent to a resolver's directory, without a disk. */

import assert from 'node:assert/strict'
import type { NodeId } from '../../../src/core/records/record.ts'
import { Directory } from '../../../src/features/names/core/directory.ts'
import { answer } from '../../../src/features/names/core/lookup.ts'
import { FileWriter } from '../../../src/features/names/file-writer.ts'
import type { DockerContainersView } from '../../../src/features/offers.ts'
import type { TestHost } from '../../core/agent/harness.ts'

export class FilesInMemory {
  readonly files = new Map<string, string>()
  readonly directory = new Directory()
  readonly #host: TestHost
  readonly #docker: DockerContainersView | undefined
  #writer: FileWriter
  #now = 0

  constructor(host: TestHost, docker?: DockerContainersView) {
    this.#host = host
    this.#docker = docker
    this.#writer = this.#createWriter()
  }

  /** Call this after the host's agent has restarted. */
  restartWriter(): void {
    this.#writer = this.#createWriter()
  }

  update(node: NodeId | 'everyone' = 'everyone'): void {
    for (const each of [node, undefined]) {
      this.#now += 10
      this.#writer.update(each)
    }
  }

  #createWriter(): FileWriter {
    const view = this.#host.agent.view()
    return new FileWriter({
      view,
      names: view.nameSources ?? assert.fail(),
      docker: this.#docker,
      clock: { now: () => this.#now, schedule: () => assert.fail('every run ends at once') },
      present: [...this.files.keys()],
      write: (file, text) => {
        if (text) this.files.set(file, text)
        else this.files.delete(file)
        this.directory.load(file, text)
      },
      settings: () => ({
        resolver: '',
        upstream: { servers: ['192.0.2.53'] },
        searchDomains: ['lan'],
      }),
      report: assert.ifError,
    })
  }
}

/** Returns the sorted addresses or the name that the host's resolver would give, or else the kind of its answer. */
export function lookUp(
  host: TestHost,
  name: string,
  { from = '127.0.0.1', domain = '', turn = 0 } = {},
): readonly string[] | string {
  const files = new FilesInMemory(host)
  files.update()
  const { directory } = files
  const containers = [{ addresses: [from], domain }]
  if (domain) directory.load('self.json', JSON.stringify({ ...directory.self, containers }))
  const asker = directory.askerAt(from) ?? assert.fail(`${from} is refused`)
  const found = answer({ directory, asker, turn }, name, 'A')
  if (found.kind === 'addresses') return found.addresses.toSorted()
  return found.kind === 'pointer' ? found.name : found.kind
}
