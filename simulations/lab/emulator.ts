/** Runs a command on Debian's stock kernel, in an emulated machine that sees this one's files and has no network. */

import { copyFile, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { type StockKernel, stockKernel } from '../../setup/stock-kernel.ts'
import { execute, type Outcome, requirePackages, run } from './programs.ts'

/** The modules that mount the root. All others load on demand, as on a real host. */
const bootModules = ['virtio_pci', '9pnet_virtio', '9p', 'overlay']

/** `stdout` has all that the command printed. The machine's changes to files end with it. */
export async function runOnStockKernel(
  command: readonly string[],
  timeoutMs: number,
): Promise<Omit<Outcome, 'stderr'>> {
  requirePackages(['qemu-system-x86', 'kmod', 'busybox-static'])
  const kernel = stockKernel()
  const directory = await mkdtemp(join(tmpdir(), 'starling-emulator-'))
  try {
    await packInitrd(directory, kernel, command)
    const { stdout, stderr } = await execute(emulator(kernel), { cwd: directory, timeoutMs })
    const [, output, exitCode] = /^(.*)exit code (\d+)\n$/s.exec(stdout) ?? []
    if (output !== undefined) return { exitCode: Number(exitCode), stdout: output }
    const messages = await readFile(join(directory, 'console'), 'utf8').catch(() => '')
    throw new Error(`the emulated machine did not finish:\n${stderr}${messages}${stdout}`)
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}

const emulator = ({ root, release }: StockKernel): string[] => [
  // It takes a whole core for minutes, and does not notice if it must wait.
  'nice',
  ...['qemu-system-x86_64', '-nodefaults', '-no-reboot', '-display', 'none', '-m', '2G'],
  // The clock counts instructions. In real time, emulation is so slow that handshakes would time out.
  ...['-accel', 'tcg', '-icount', 'shift=0', '-cpu', 'Nehalem,+rdrand'],
  ...['-virtfs', 'local,path=/,mount_tag=outside,security_model=none,readonly=on,multidevs=remap'],
  ...['-kernel', join(root, `boot/vmlinuz-${release}`), '-initrd', 'initrd'],
  ...['-append', 'console=ttyS0 quiet panic=-1 mitigations=off norandmaps cryptomgr.notests'],
  ...['-serial', 'file:console', '-serial', 'stdio'],
]

async function packInitrd(
  directory: string,
  kernel: StockKernel,
  command: readonly string[],
): Promise<void> {
  const { root, release } = kernel
  const files = join(directory, 'files')
  const listing = ['--dirname', root, '--set-version', release, '--show-depends', '--all']
  const listed = await run(['modprobe', ...listing, ...bootModules])
  const modules = [...new Set(listed.match(/(?<=^insmod ).*\.ko\S*/gm))]
  await mkdir(files)
  for (const file of [...modules, '/usr/bin/busybox'])
    await copyFile(file, join(files, basename(file)))
  await writeFile(join(files, 'init'), initScript(modules, kernel, command), { mode: 0o755 })
  await run(['sh', '-c', 'ls | ./busybox cpio -o -H newc > ../initrd'], { cwd: files })
}

function initScript(
  modules: readonly string[],
  { root }: StockKernel,
  command: readonly string[],
): string {
  const inside = [
    `cd ${quoted(process.cwd())}`,
    'ip link set lo up',
    'stty --file /dev/ttyS1 raw',
    `{ ${command.map(quoted).join(' ')}; echo "exit code $?"; } < /dev/null > /dev/ttyS1 2>&1`,
    // Waits until the output has been sent. The kernel then stops, because its first process has ended.
    'stty --file /dev/ttyS1 drain sane',
  ].join('\n')
  return `#!/busybox sh
    set -e
    export HOME=/root PATH=${quoted(`${dirname(process.execPath)}:/usr/sbin:/usr/bin`)}
    ${modules.map((file) => `/busybox insmod ${basename(file)}`).join('\n')}
    /busybox mkdir outside changes merged
    /busybox mount -t 9p -o ro,trans=virtio,cache=loose,msize=512000 outside outside
    /busybox mount -t tmpfs tmpfs changes
    /busybox mkdir changes/upper changes/work
    /busybox mount -t overlay -o lowerdir=outside,upperdir=changes/upper,workdir=changes/work overlay merged
    /busybox mount -t proc proc merged/proc
    /busybox mount -t sysfs sysfs merged/sys
    /busybox mount -t devtmpfs devtmpfs merged/dev
    /busybox mount -t tmpfs tmpfs merged/run
    /busybox mkdir -p merged/usr/lib/modules
    /busybox mount --bind merged${quoted(root)}/lib/modules merged/usr/lib/modules
    exec /busybox switch_root merged /bin/sh -c ${quoted(inside)}`
}

const quoted = (word: string): string => `'${word.replaceAll("'", `'\\''`)}'`
