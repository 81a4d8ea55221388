/** Runs a command on a stock Debian kernel, in a QEMU guest without a network. */

import { copyFile, mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, dirname, join, relative } from 'node:path'
import { type StockKernel, stockKernel } from '../../setup/stock-kernel.ts'
import { type LabProgramResult, requirePackages, run, runAllowingFailure } from './programs.ts'

/** The modules needed to mount the root file system. All others load on demand, as on a real host. */
const bootModules = ['virtio_pci', '9pnet_virtio', '9p', 'overlay']

interface Guest {
  readonly machine: (typeof qemuMachines)[keyof typeof qemuMachines]
  /** The host directory that serves as the guest's root. */
  readonly root: string
  readonly kernel: StockKernel
  /** Further words for the kernel's command line. */
  readonly kernelOptions?: string
  /** The command's working directory, inside the guest's root file system. */
  readonly cwd: string
}

/**
 * The QEMU options for each architecture. Each guest has two serial ports: `console` for the kernel, and `terminal` for
 * the command.
 */
const qemuMachines = {
  amd64: {
    words: ['qemu-system-x86_64', '-cpu', 'Nehalem,+rdrand', '-icount', 'shift=0'],
    ports: ['-serial', 'file:console', '-serial', 'stdio'],
    console: 'ttyS0',
    terminal: '/dev/ttyS1',
  },
  arm64: {
    words: [
      'qemu-system-aarch64',
      '-M',
      'virt',
      '-cpu',
      'cortex-a72',
      '-icount',
      'shift=0,sleep=off',
    ],
    ports: [
      '-serial',
      'file:console',
      '-chardev',
      'stdio,id=out',
      '-device',
      'pci-serial,chardev=out',
    ],
    console: 'ttyAMA0',
    terminal: '/dev/ttyS0',
  },
} as const

/**
 * Runs a command in a guest that sees this machine's files. Changes to them are discarded. `stdout` includes stderr.
 */
export async function runInStockKernelVm(
  command: readonly string[],
  timeoutMs: number,
  kernelOptions = '',
): Promise<Omit<LabProgramResult, 'stderr'>> {
  requirePackages(['qemu-system-x86', 'kmod', 'busybox-static'])
  const guest = {
    machine: qemuMachines.amd64,
    root: '/',
    kernel: await stockKernel(),
    kernelOptions,
    cwd: process.cwd(),
  }
  return runInGuest(guest, command, timeoutMs)
}

/**
 * Runs a command in an arm64 guest. `root` is an unpacked Debian with its kernel, busybox-static, coreutils and
 * iproute2.
 */
export async function runInArm64Vm(
  root: string,
  command: readonly string[],
  timeoutMs: number,
): Promise<Omit<LabProgramResult, 'stderr'>> {
  requirePackages(['qemu-system-arm', 'kmod', 'busybox-static'])
  const [release = ''] = await readdir(join(root, 'lib/modules'))
  await run(['depmod', '--basedir', root, release])
  return runInGuest(
    { machine: qemuMachines.arm64, root, kernel: { root, release }, cwd: '/' },
    command,
    timeoutMs,
  )
}

async function runInGuest(
  guest: Guest,
  command: readonly string[],
  timeoutMs: number,
): Promise<Omit<LabProgramResult, 'stderr'>> {
  const directory = await mkdtemp(join(tmpdir(), 'starling-emulator-'))
  try {
    await packInitrd(directory, guest, command)
    const { stdout, stderr } = await runAllowingFailure(qemuCommand(guest), {
      cwd: directory,
      timeoutMs,
    })
    const [, output, exitCode] = /^(.*)exit code (\d+)\n$/s.exec(stdout) ?? []
    if (output !== undefined) return { exitCode: Number(exitCode), stdout: output }
    const messages = await readFile(join(directory, 'console'), 'utf8').catch(() => '')
    throw new Error(`the emulated machine did not finish:\n${stderr}${messages}${stdout}`)
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}

const qemuCommand = ({ machine, root, kernel, kernelOptions = '' }: Guest): string[] => [
  // Run QEMU at a low priority, because it uses a whole core for minutes. This does not affect the guest's clock.
  'nice',
  // QEMU runs with `-icount`, which ties the guest's clock to executed instructions. On a real-time clock, the slow
  // emulation would make handshakes time out.
  ...[
    ...machine.words,
    '-accel',
    'tcg',
    '-nodefaults',
    '-no-reboot',
    '-display',
    'none',
    '-m',
    '2G',
  ],
  '-virtfs',
  `local,path=${root},mount_tag=outside,security_model=none,readonly=on,multidevs=remap`,
  ...['-kernel', join(kernel.root, `boot/vmlinuz-${kernel.release}`), '-initrd', 'initrd'],
  '-append',
  `console=${machine.console} quiet panic=-1 mitigations=off norandmaps cryptomgr.notests ${kernelOptions}`,
  ...machine.ports,
]

async function packInitrd(
  directory: string,
  guest: Guest,
  command: readonly string[],
): Promise<void> {
  const { root, release } = guest.kernel
  const files = join(directory, 'files')
  const listing = ['--dirname', root, '--set-version', release, '--show-depends', '--all']
  const listed = await run(['modprobe', ...listing, ...bootModules])
  const modules = [...new Set(listed.match(/(?<=^insmod ).*\.ko\S*/gm))]
  await mkdir(files)
  for (const file of [...modules, join(guest.root, 'bin/busybox')])
    await copyFile(file, join(files, basename(file)))
  await writeFile(join(files, 'init'), initScript(modules, guest, command), { mode: 0o755 })
  await run(['sh', '-c', 'ls | busybox cpio -o -H newc > ../initrd'], { cwd: files })
}

function initScript(
  modules: readonly string[],
  { machine: { terminal }, root, kernel, cwd }: Guest,
  command: readonly string[],
): string {
  const guestScript = [
    `cd ${shellQuote(cwd)}`,
    'ip link set lo up',
    `stty --file ${terminal} raw`,
    `{ ${command.map(shellQuote).join(' ')}; echo "exit code $?"; } < /dev/null > ${terminal} 2>&1`,
    // Wait until the serial port has sent all output, because the kernel halts as soon as this init script exits.
    `stty --file ${terminal} drain sane`,
  ].join('\n')
  return `#!/busybox sh
    set -e
    export HOME=/root PATH=${shellQuote(`${dirname(process.execPath)}:/usr/sbin:/usr/bin:/sbin:/bin`)}
    ${modules.map((file) => `/busybox insmod ${basename(file)}`).join('\n')}
    /busybox hostname emulated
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
    /busybox mount --bind ${shellQuote(join('merged', relative(root, kernel.root), 'lib/modules'))} merged/usr/lib/modules
    exec /busybox switch_root merged /bin/sh -c ${shellQuote(guestScript)}`
}

const shellQuote = (word: string): string => `'${word.replaceAll("'", `'\\''`)}'`
