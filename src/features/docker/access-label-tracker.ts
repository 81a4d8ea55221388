/**
 * Knows whether any container of this host has a label that restricts access to it. Docker describes a container only
 * after its start, so until then each starting container may be that one.
 */

import { objectOrEmpty } from '../../wire/files/foreign-json.ts'
import { accessLabelKeys } from '../offers.ts'
import type { DockerClient, DockerEvent } from './docker-client.ts'
import type { DockerObserver } from './docker-event-watcher.ts'

export class AccessLabelTracker implements DockerObserver {
  #ids = new Set<string>()
  readonly #report: (isPresent: boolean) => void

  constructor(report: (isPresent: boolean) => void) {
    this.#report = report
  }

  async handleConnected(engine: DockerClient): Promise<void> {
    const listings = await Promise.all(
      accessLabelKeys.map((key) => {
        const query = new URLSearchParams({ all: '1', filters: JSON.stringify({ label: [key] }) })
        return engine.call('GET', `/containers/json?${query}`)
      }),
    )
    const listed = listings.flatMap((listing) => (Array.isArray(listing) ? listing : []))
    this.#ids = new Set(listed.map((each) => String(objectOrEmpty(each).Id)))
    this.#report(this.#ids.size > 0)
  }

  async handleEvent(event: DockerEvent): Promise<void> {
    const { size } = this.#ids
    if (event.type === 'created' && accessLabelKeys.some((key) => event.labels.has(key)))
      this.#ids.add(event.id)
    if (event.type === 'removed') this.#ids.delete(event.id)
    if (this.#ids.size !== size) this.#report(this.#ids.size > 0)
  }

  /** The last answer holds, because dockerd starts its containers before it answers again. */
  handleDisconnected(): void {}
}
