/**
 * Names, for every problem that `starling status` can show, the test that causes it on real agents, kernels or sockets.
 */

import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import type { ProblemCode } from '../src/core/note.ts'

const causes = 'e2e/problems.test.ts'
const misconfigured = 'e2e/misconfigured.test.ts'
const admission = 'e2e/admission.test.ts'
const changes = 'e2e/host-changes.test.ts'
const uplink = 'e2e/uplink.test.ts'
const leases = 'e2e/leases.test.ts'
const encryption = 'e2e/encryption.test.ts'
const names = 'e2e/names.test.ts'
const guest = 'runtimes/bystanders.test.ts'
const network = 'adapters/cni/kept-network.test.ts'

/** The type checker demands every code, and refuses others. */
const causedBy = {
  'addresses-lost': 'e2e/halves.test.ts',
  'announce-not-allowed': causes,
  'announcement-refused': causes,
  'bridge-failed': causes,
  'bridge-netfilter-off': 'runtimes/kubernetes.test.ts',
  'certificate-expires': causes,
  'claim-contested': causes,
  'clock-skew': causes,
  'clock-unset': causes,
  'dial-forbidden': causes,
  'discovery-failed': 'e2e/discover.test.ts',
  'dns-dropped': names,
  'dns-failed': names,
  'dns-no-resolver': names,
  'docker-containers-down': guest,
  'docker-dns-global': guest,
  'docker-names-missing': 'e2e/docker.test.ts',
  'docker-network-missing': guest,
  'door-shut': 'e2e/docker.test.ts',
  'encrypted-path-silent': 'e2e/underlays.ts',
  'encryption-failed': encryption,
  'encryption-refused': encryption,
  'entry-rejected': causes,
  'eviction-pending': causes,
  'eviction-refused': causes,
  'exclusions-ignored': causes,
  'exclusions-overridden': causes,
  'exclusions-too-broad': causes,
  'firewall-failed': causes,
  'forward-dropped': 'e2e/forward-dropped.test.ts',
  'forwarding-off': causes,
  'handshake-failed': misconfigured,
  'join-held': misconfigured,
  'joined-alone': misconfigured,
  'kernel-unreadable': causes,
  'kubernetes-failed': 'runtimes/kubernetes.test.ts',
  'leaks-held-back': causes,
  'leases-sought': 'e2e/forgotten.test.ts',
  'leases-slow': leases,
  'leases-unreadable': 'e2e/containerd.test.ts',
  'leases-unwritable': leases,
  'monitor-died': 'adapters/netlink/monitor.test.ts',
  'names-left-out': names,
  'network-preceded': network,
  'network-unwritten': network,
  'node-down': causes,
  'duplicate-identity': 'e2e/copied.test.ts',
  'node-twice': causes,
  'nodes-full': causes,
  'not-admitted': admission,
  'not-admitted-self': admission,
  'open-admission': causes,
  'path-mtu': 'e2e/underlays.ts',
  'path-silent': 'e2e/underlays.ts',
  'peer-flooding': causes,
  'peer-refused': admission,
  'pool-full': misconfigured,
  'pool-mismatch': misconfigured,
  'probes-blocked': 'e2e/underlays.ts',
  'probes-overrun': causes,
  purged: 'e2e/firewall.test.ts',
  'reclaim-held': 'e2e/reclaim.test.ts',
  'record-refused': admission,
  'relay-missing': 'e2e/nat.test.ts',
  'route-alien': changes,
  'route-dead': causes,
  'route-failed': causes,
  'route-off-link': changes,
  'route-refused': changes,
  'route-shadowed': changes,
  'routes-full': causes,
  'seed-unreachable': uplink,
  'seed-unresolvable': misconfigured,
  'store-unwritable': leases,
  'subnet-exhausted': causes,
  'token-used-twice': admission,
  'tunnel-failed': 'e2e/tunnel.test.ts',
  'uplink-missing': uplink,
} as const satisfies Record<ProblemCode, string>

test('every problem names the test that causes it', () => {
  for (const [code, file] of Object.entries(causedBy)) {
    const text = readFileSync(new URL(file, import.meta.url), 'utf8')
    assert.match(text, new RegExp(`['/|\\[]${code}\\b(?!-)`), `${code} in ${file}`)
  }
})

test('only the view reads problems back', () => {
  const cwd = new URL('../src/core/', import.meta.url)
  const reads = (file: string) => /\.problems\(/.test(readFileSync(new URL(file, cwd), 'utf8'))
  assert.deepEqual(globSync('**/*.ts', { cwd }).filter(reads), ['agent-view.ts'])
})
