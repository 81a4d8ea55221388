/** Breaks a host while a command runs on it, and damages its journal. */

import { mkdir, statfs } from 'node:fs/promises'
import type { LabHost } from '../../../simulations/lab/host.ts'
import { run } from '../../../simulations/lab/programs.ts'
import type { Random } from '../../../simulations/sim/random.ts'
import type { DockerHost } from '../docker-host.ts'

const roomyDisk = 'size=8g'
const shrinkAttemptsMax = 20

/** Gives the host a file system of its own, which `withFullDisk` can fill. Call it before the host is created. */
export async function mountOwnDisk({ directory }: LabHost): Promise<AsyncDisposable> {
  await mkdir(directory, { recursive: true })
  await run(['mount', '-t', 'tmpfs', '-o', `${roomyDisk},mode=755`, 'tmpfs', directory])
  return { [Symbol.asyncDispose]: async () => void (await run(['umount', '--lazy', directory])) }
}

export async function withFullDisk<T>(
  host: DockerHost,
  freeBlocks: number,
  use: () => Promise<T>,
): Promise<T> {
  const root = host.host.directory
  // A daemon may take a block meanwhile, and a tmpfs cannot become smaller than its files. Only the kernel's log says so.
  for (let attempt = 1, hasShrunk = false; !hasShrunk; attempt += 1) {
    const { blocks, bfree, bsize } = await statfs(root)
    const size = (blocks - bfree + freeBlocks) * bsize
    hasShrunk = await run(['mount', '-o', `remount,size=${size}`, root]).then(
      () => true,
      (thrown) => {
        if (attempt === shrinkAttemptsMax) throw thrown
        return false
      },
    )
  }
  return use().finally(() => run(['mount', '-o', `remount,${roomyDisk}`, root]))
}

/** Runs `line` into a drawn fault, and returns what happened. The host is in order again afterwards. */
export async function runIntoFault(
  host: DockerHost,
  line: string,
  random: Random,
): Promise<string> {
  const fault = random.pick(['kill -9', 'kill -9', 'power cut', 'full disk'] as const)
  if (fault === 'full disk') {
    const blocks = random.pick([0, 1, 1, 2, 3, 8, 40, 200])
    const output = await withFullDisk(host, blocks, () => host.sh(`${line} 2>&1 || true`))
    return `# with ${blocks} free blocks\n${output}`
  }
  const lines = random.pick([1, 1, 2, 3, 4, 5, 6, 7, 8])
  const pause = random.pick([0, 0.1, 0.3, 0.6])
  const kill = `pkill -KILL -f '^\\S*node .*starling(\\.js)? (up|set|down)|^apt |^\\S*dpkg |^/bin/sh /var/lib/dpkg' || true
    wait $! || true
    while pgrep -f '^\\S*python3 .*(ufw|firewall-cmd)' > /dev/null; do sleep .1; done`
  const output = await host.sh(`: > output; ${line} &>> output &
    while kill -0 $! 2> /dev/null && (( $(wc -l < output) < ${lines} )); do sleep .02; done
    sleep ${pause}; ${fault === 'kill -9' ? kill : ':'}
    cat output`)
  if (fault === 'power cut') await host.boot()
  return `# ${fault} ${pause} s after line ${lines}\n${output}`
}

/** Saves the journal as a Windows editor does, with a comment and with lines that would do harm if they counted. */
export const editByHand = (journal: string): string => `[ ! -f ${journal} ] || {
  { printf '\\357\\273\\277'; cat ${journal}; echo '# mine'
    sed -E 's#\\t/[^\\t]*#\\t/var/lib/dpkg#; s/$/ damaged/' ${journal}
    printf 'settings\\t/etc/passwd\\tsettings\\tremove\\tdamaged\\ttrue\\trm -rf /var/lib/\\n'
    echo '$(rm -rf /var/lib/dpkg) damaged'; } | sed 's/$/\\r/' > edited
  cat edited > ${journal}; }`

/** Deletes the damaged lines, as `down` advises. */
export const undoEditByHand = (journal: string): string =>
  `[ ! -f ${journal} ] || { sed -i '/damaged/d; /# mine/d' ${journal}; [ -s ${journal} ] || rm ${journal}; }`

/** Every other cut ends with a slash, where a path means something else. */
export function drawCut(text: string, random: Random): string {
  const ends = [...text].flatMap((each, at) => (each === '/' ? at + 1 : []))
  const everywhere = Array.from(text, (_, at) => at)
  return text.slice(0, random.pick(ends.length > 0 && random.chance(1 / 2) ? ends : everywhere))
}
