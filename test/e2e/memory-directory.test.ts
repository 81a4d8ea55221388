/** Tests where a run keeps its temporary files, on machines with different filesystems. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type LabProgramResult, runAllowingFailure } from '../../simulations/lab/programs.ts'

const source = new URL('../../simulations/lab/memory-directory.ts', import.meta.url).href

/** `/mnt` is no tmpfs, and `/dev/shm` is one with these options. In the script, `run` prints its choice. */
function onMachine(options: string, script: string): Promise<LabProgramResult> {
  const program = `
    const { keepTemporaryFilesInMemory } = await import('${source}')
    if (process.env.AS_USER) process.setuid(65534)
    keepTemporaryFilesInMemory()
    console.log(os.tmpdir().replace(/\\.\\d+$/, ''), fs.statfsSync(os.tmpdir()).type === 0x01021994 ? 'tmpfs' : 'other')
    if (process.env.KILLED) process.kill(process.pid, 'SIGKILL')`
  const whole = `mount -t ramfs ramfs /mnt; mount -t tmpfs -o ${options} tmpfs /dev/shm
    export TMPDIR=/mnt; run() { "$0" --eval "$PROGRAM"; }; ${script}; ls -A /mnt; ls -A /dev/shm`
  return runAllowingFailure(['unshare', '--mount', 'sh', '-c', whole, process.execPath], {
    env: { PROGRAM: program },
  })
}

describe('temporary files', () => {
  it('of root are on a tmpfs of their own, which ends with the run or at the next one', async () => {
    const { stdout } = await onMachine('size=1m', 'KILLED=1 run; run')
    assert.equal(stdout, '/mnt/starling.0 tmpfs\n'.repeat(2))
  })

  it('of other users are in /dev/shm', async () => {
    const { stdout } = await onMachine('size=2g', 'AS_USER=1 run')
    assert.equal(stdout, '/dev/shm/starling.65534 tmpfs\n')
  })

  for (const options of ['size=64m', 'size=2g,noexec']) {
    it(`stay where they are, with a warning, if /dev/shm has ${options}`, async () => {
      const { stdout, stderr } = await onMachine(options, 'AS_USER=1 run')
      assert.equal(stdout, '/mnt other\n')
      assert.match(stderr, /a slow disk can fail tests/)
    })
  }
})
