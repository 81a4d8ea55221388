/** A loop-mounted filesystem of a few megabytes, which tests can fill up, freeze or make read-only. */

import { execFile } from 'node:child_process'
import { mkdir, mkdtemp, rm, truncate } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'

const run = promisify(execFile)

export class LoopDeviceDisk {
  readonly #imageDirectory: string
  readonly directory: string
  #isFrozen = false

  private constructor(imageDirectory: string, directory: string) {
    this.#imageDirectory = imageDirectory
    this.directory = directory
  }

  static async mount(directory: string): Promise<LoopDeviceDisk> {
    const disk = new LoopDeviceDisk(await mkdtemp(join(tmpdir(), 'starling-disk-')), directory)
    const image = join(disk.#imageDirectory, 'image')
    await run('dd', ['if=/dev/zero', `of=${image}`, 'bs=1M', 'count=16'])
    await run('mkfs.ext4', ['-q', '-m', '0', image])
    await mkdir(disk.directory, { recursive: true })
    await run('mount', ['-o', 'loop', image, disk.directory])
    return disk
  }

  /** Fills all free space. Can be called again to take space that has been freed since. */
  async fill(): Promise<void> {
    const file = join(this.directory, 'filler')
    await run('dd', [
      'if=/dev/zero',
      `of=${file}`,
      'bs=1k',
      'oflag=append',
      'conv=notrunc,fsync',
    ]).catch(() => undefined)
  }

  async freeSpace(): Promise<void> {
    await truncate(join(this.directory, 'filler'))
    await rm(join(this.directory, 'filler'))
  }

  /** Makes the filesystem read-only, as the kernel does after a disk error. This cannot be undone. */
  async makeReadOnly(): Promise<void> {
    await run('mount', ['-o', 'remount,abort', this.directory])
  }

  async freeze(): Promise<void> {
    await run('fsfreeze', ['--freeze', this.directory])
    this.#isFrozen = true
  }

  async thaw(): Promise<void> {
    this.#isFrozen = false
    await run('fsfreeze', ['--unfreeze', this.directory])
  }

  async unmount(): Promise<void> {
    if (this.#isFrozen) await this.thaw()
    await run('umount', ['--lazy', this.directory])
    await rm(this.#imageDirectory, { recursive: true, force: true })
  }
}
