/** Tests what the host's files say about forwarding. */

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import {
  isConfiguredAsRouter,
  wouldDockerSetDropPolicy,
} from '../../../../src/adapters/firewall/forward-policy/host-settings.ts'

function onHostWith<T>(files: Readonly<Record<string, string>>, read: (root: string) => T): T {
  using root = mkdtempDisposableSync(join(tmpdir(), 'starling-host-'))
  for (const [file, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root.path, file)), { recursive: true })
    writeFileSync(join(root.path, file), text)
  }
  return read(root.path)
}

test('a host is a router in the families that its own files switch on', () => {
  for (const [file, text, families] of [
    ['etc/sysctl.conf', '#net.ipv4.ip_forward=1\n; net.ipv6.conf.all.forwarding=1', []],
    ['etc/sysctl.conf', '# A router\r\nnet.ipv4.ip_forward=1\r\n', [4]],
    ['etc/sysctl.d/k8s.conf', 'net.ipv4.ip_forward = 0\nnet.ipv6.conf.all.forwarding = 1', [6]],
    ['etc/systemd/network/lan.network', '[Network]\nIPForward=yes', [4, 6]],
    ['etc/systemd/network/lan.network', '[Network]\nIPMasquerade=yes\nIPv6Forwarding=no', [4]],
    ['etc/network/interfaces', '  post-up echo 1 > /proc/sys/net/ipv4/ip_forward', [4]],
    [
      'etc/systemd/system/docker.service.d/open.conf',
      'ExecStartPost=iptables -P FORWARD ACCEPT',
      [4],
    ],
  ] as const) {
    const read = (root: string) =>
      ([4, 6] as const).filter((family) => isConfiguredAsRouter(family, root))
    assert.deepEqual(onHostWith({ [file]: text }, read), families, text)
  }
})

test('a file counts only while it is in effect', () => {
  const on = 'net/ipv4/ip_forward=1'
  const ufw = { 'etc/ufw/sysctl.conf': on }
  const wireguard = { 'etc/wireguard/wg0.conf': `PostUp = sysctl ${on}` }
  for (const [files, expected] of [
    [{ ...ufw, 'etc/ufw/ufw.conf': 'ENABLED=no' }, false],
    [{ ...ufw, 'etc/ufw/ufw.conf': 'ENABLED=yes' }, true],
    [wireguard, false],
    [{ ...wireguard, 'etc/systemd/system/multi-user.target.wants/wg-quick@wg0.service': '' }, true],
    [
      { 'etc/sysctl.d/10-a.conf': on, 'usr/lib/sysctl.d/90-b.conf': 'net.ipv4.ip_forward=0' },
      false,
    ],
    [{ 'usr/lib/sysctl.d/10-a.conf': on, 'etc/sysctl.d/10-a.conf': '' }, false],
  ] as const)
    assert.equal(
      onHostWith(files, (root) => isConfiguredAsRouter(4, root)),
      expected,
      JSON.stringify(files),
    )
})

test('Docker would set no policy if its settings forbid it', () => {
  for (const [file, text, drops] of [
    ['etc/docker/daemon.json', '{ "ip6tables": false, "ip-forward-no-drop": false }', true],
    ['etc/docker/daemon.json', '{ "iptables": false }', false],
    ['etc/docker/daemon.json', '{ "ip-forward-no-drop": true }', false],
    ['etc/docker/daemon.json', '{ "firewall-backend": "nftables" }', false],
    ['etc/default/docker', '#DOCKER_OPTS="--ip-forward=false"', true],
    ['etc/systemd/system/docker.service.d/own.conf', 'ExecStart=dockerd --ip-forward=false', false],
  ] as const)
    assert.equal(onHostWith({ [file]: text }, wouldDockerSetDropPolicy), drops, text)
})
