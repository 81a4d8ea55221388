/**
 * Runs the image's first line as a process that has a container's SELinux label, and may not use Docker's socket. The
 * test's kernel has no SELinux policy, so a mount supplies the label, and the socket's mode the denial.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { run } from '../../../../simulations/lab/programs.ts'
import { up } from '../../../runtimes/image-host.ts'

const launcher = new URL('../../../../src/features/image/cli/launcher.ts', import.meta.url)

function launchWithLabel(label: string): Promise<string> {
  const program = `const { launchSetup } = await import('${launcher}')
    process.umask(0o777)
    net.createServer().listen('/run/docker.sock').unref()
    await launchSetup('up', ['--encrypt']).catch(({ message }) => console.log(message))`
  const script = `mount -t tmpfs none /run; mount -t tmpfs none /proc; mkdir -p /proc/self/attr
    printf '${label}\\0' > /proc/self/attr/current
    exec setpriv --bounding-set=-dac_override "$@"`
  return run([
    'unshare',
    '--mount',
    '--net',
    'sh',
    '-ec',
    script,
    'sh',
    process.execPath,
    '--eval',
    program,
  ])
}

test('prints the line that works if SELinux denies the socket', async () => {
  const line = up.replace('--rm', '--rm --security-opt label=disable')
  assert.equal(
    (await launchWithLabel('system_u:system_r:container_t:s0:c12,c345')).trim(),
    `nothing was changed, because SELinux denies this container Docker's socket; run: ${line} --encrypt`,
  )
  assert.doesNotMatch(await launchWithLabel('system_u:system_r:spc_t:s0'), /SELinux/)
})
