/** Tests which inabilities an agent reports, depending on what it can see of a real kernel. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readlinkSync } from 'node:fs'
import { describe, it } from 'node:test'
import type { MissingPrivilege } from '../../../src/adapters/host/missing-privileges.ts'
import { rerunInNamespace } from '../netlink/in-namespace.ts'

const module = new URL('../../../src/adapters/host/missing-privileges.ts', import.meta.url).pathname

const contained = ['unshare', '--pid', '--fork', '--mount-proc']
const ofCtr = '/proc/4711/ns/net'

// Mounts over /proc are visible only in this namespace.
if (await rerunInNamespace(import.meta.url, '--mount')) describe('what an agent cannot do', suite)

function suite(): void {
  it('is nothing for root, unless the machine is itself a container', () => {
    assert.equal(blindness()?.code, isFirst() ? undefined : 'see-processes')
  })

  it('is noticing that unnamed containers are gone, if it cannot see processes', () => {
    const fix = blindness('setpriv', '--bounding-set=-sys_ptrace,-sys_admin')?.mend
    assert.match(fix ?? '', isFirst() ? /give the agent CAP_SYS_PTRACE/ : /--pid host/)
  })

  it("is the same if other users' processes are hidden, as in the systemd unit", () => {
    run('mount', '-t', 'proc', '-o', 'hidepid=2', 'proc', '/proc')
    try {
      assert.ok(blindness('setpriv', '--bounding-set=-all,+net_admin,+chown'))
    } finally {
      run('umount', '/proc')
    }
  })

  it('is the same in its own process namespace, as in a container', () => {
    const fix = blindness(...contained)?.mend
    assert.match(fix ?? '', /--pid host/)
  })

  it('comes with advice for the unit under systemd, also if the host is itself a container', () => {
    const service = [...contained, 'env', 'INVOCATION_ID=1']
    assert.equal(blindness(...service), undefined)
    const hidden = 'mount -t proc -o hidepid=2 proc /proc; setpriv --bounding-set=-all "$@"; true'
    const fix = blindness(
      ...service,
      'setpriv',
      '--regid=1',
      '--clear-groups',
      'sh',
      '-c',
      hidden,
      'sh',
    )?.mend
    assert.match(fix ?? '', /CAP_SYS_PTRACE and ProtectProc=default .*systemctl edit/)
  })

  it('comes with the option that lifts the profile, if AppArmor confines it', () => {
    const label =
      'mount -t tmpfs none /proc/1/attr; echo "docker-default (enforce)" > /proc/1/attr/current'
    const fix = blindness(...contained, 'sh', '-ec', `${label}; exec "$@"`, 'sh')?.mend
    assert.match(fix ?? '', /--security-opt apparmor=unconfined/)
  })

  it('is told only if it affects a container', () => {
    const withoutRun = [...contained, 'sh', '-c', 'mount -t tmpfs none /run && exec "$@"', 'sh']
    const codes = (...paths: string[]) => inabilities(paths, withoutRun).map(({ code }) => code)
    assert.deepEqual(codes(''), [])
    assert.deepEqual(codes('', '/run/netns/pod'), ['see-namespaces'])
    assert.deepEqual(codes(ofCtr), ['see-processes'])
  })
}

const run = (program: string, ...words: string[]): string =>
  execFileSync(program, words, { encoding: 'utf8' })

/** If the machine is itself a container, this is never the first namespace. */
function isFirst(): boolean {
  return readlinkSync('/proc/self/ns/pid') === 'pid:[4026531836]'
}

/** Returns the inability to see processes, as reported by an agent started through `within`. */
function blindness(...within: string[]): MissingPrivilege | undefined {
  return inabilities([ofCtr], within).find(({ code }) => code === 'see-processes')
}

/** `paths`: the network namespaces of the agent's leases. */
function inabilities(paths: readonly string[], within: readonly string[]): MissingPrivilege[] {
  const leases = paths.map((path) => ({ witness: { path } }))
  const program = `import { findMissingPrivileges } from ${JSON.stringify(module)}
    console.log(JSON.stringify(await findMissingPrivileges(${JSON.stringify(leases)})))`
  const node = [process.execPath, '--input-type=module', '--eval', program]
  return JSON.parse(run('env', '--unset=INVOCATION_ID', ...within, ...node))
}
