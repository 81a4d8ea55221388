/** Lists the programs that tests, the lab and containers need besides Node, with their Debian packages. */

import { spawnSync } from 'node:child_process'
import { accessSync, constants } from 'node:fs'
import { delimiter, isAbsolute, join } from 'node:path'

/** Names of commands, or paths of files. Essential packages are omitted. */
const needs = {
  iproute2: ['ip'],
  'util-linux': ['nsenter', 'setpriv', 'unshare'],
  mount: ['mount'],
  'docker.io': ['docker', 'dockerd'],
  'docker-compose': ['docker-compose'],
  'podman-compose': ['podman-compose'],
  containerd: ['containerd', 'ctr'],
  nftables: ['nft'],
  iptables: ['iptables-nft', 'iptables-legacy'],
  ipset: ['ipset'],
  // Looks for plaintext.
  tcpdump: ['tcpdump'],
  // End the connections of the fast path, and have their checksums verified.
  conntrack: ['conntrack'],
  ethtool: ['ethtool'],
  // A DNS client, a resolver to forward to, and a flood of queries.
  'bind9-dnsutils': ['dig'],
  'dnsmasq-base': ['dnsmasq'],
  // Clients whose lookups differ from glibc's.
  'musl-tools': ['musl-gcc'],
  nginx: ['nginx'],
  dnsperf: ['dnsperf'],
  // For starling compose --cluster.
  'openssh-client': ['ssh', 'ssh-keygen'],
  // For the guide on reverse proxies.
  caddy: ['caddy'],
  haproxy: ['haproxy'],
  // For encryption where the kernel has none, and for a VPN as the underlay.
  'wireguard-go': ['wireguard-go'],
  'wireguard-tools': ['wg'],
  // Boot Debian's kernel, which has WireGuard.
  'qemu-system-x86': ['qemu-system-x86_64'],
  kmod: ['depmod', 'modprobe'],
  // The workload of real runtimes.
  'busybox-static': ['busybox'],
  // For native/, and for the observers of bench/.
  gcc: ['cc'],
  'libc6-dev': ['/usr/include/stdio.h'],
  // For the other architecture.
  'gcc-aarch64-linux-gnu': ['aarch64-linux-gnu-gcc'],
  'libc6-dev-arm64-cross': ['/usr/aarch64-linux-gnu/include/stdio.h'],
  'containernetworking-plugins': ['bridge', 'portmap', 'bandwidth', 'host-local', 'loopback'].map(
    (plugin) => `/usr/lib/cni/${plugin}`,
  ),
  // Certificates for the API over TCP, and disks that can fail.
  openssl: ['openssl'],
  e2fsprogs: ['mkfs.ext4'],
  // Makes system calls of a running process fail.
  strace: ['strace'],
  // For wrong clocks.
  faketime: ['faketime'],
  // Generates the descriptors for gRPC's reflection.
  'protobuf-compiler': ['protoc'],
  // Only recommended by the compiler, but imported here.
  'libprotobuf-dev': ['/usr/include/google/protobuf/empty.proto'],
  // Scrapes agents, and evaluates metrics and alerts.
  prometheus: ['prometheus', 'promtool'],
  // For a client in another language.
  'python3-grpcio': ['/usr/lib/python3/dist-packages/grpc/__init__.py'],
  'python3-protobuf': ['/usr/lib/python3/dist-packages/google/protobuf/__init__.py'],
  // Shows the web page.
  chromium: ['chromium'],
  // Check the Debian package, which is also booted in a system made of this machine's packages.
  lintian: ['lintian'],
  mandoc: ['mandoc'],
  // npm needs it to install from a git URL.
  git: ['git'],
  // For tests of shell completion.
  zsh: ['zsh'],
  fish: ['fish'],
  systemd: ['systemd-analyze'],
  // Unpacks other releases and architectures of Debian.
  mmdebstrap: ['mmdebstrap'],
} as const satisfies Readonly<Record<string, readonly string[]>>

/** Only a release and its tests need these. */
const releaseNeeds = {
  buildah: ['buildah'],
  skopeo: ['skopeo'],
  'qemu-user-static': ['qemu-aarch64-static'],
  'qemu-system-arm': ['qemu-system-aarch64'],
  'docker-registry': ['docker-registry'],
  // libFuzzer, for the parsers in native/.
  'clang-14': ['clang-14'],
  'libclang-rt-14-dev': ['/usr/lib/clang/14/lib/linux/libclang_rt.fuzzer-x86_64.a'],
} as const
const allNeeds = { ...needs, ...releaseNeeds }

export type Package = keyof typeof allNeeds

export const allPackages = Object.keys(allNeeds) as readonly Package[]

export interface Lack {
  readonly package: Package
  /** The missing commands or files. */
  readonly names: readonly string[]
}

/** The system's programs come first, because an older docker client may not support the daemon. */
export const path = ['/usr/bin', '/usr/sbin', process.env.PATH ?? ''].join(delimiter)

/** Returns the missing programs by package. */
export function lacking(
  packages: readonly Package[] = Object.keys(needs) as Package[],
): readonly Lack[] {
  return packages
    .map((name) => ({ package: name, names: allNeeds[name].filter((each) => !isThere(each)) }))
    .filter(({ names }) => names.length > 0)
}

/** Formats "docker.io (docker, dockerd)". */
export const textOf = (lack: Lack): string => `${lack.package} (${lack.names.join(', ')})`

export function isThere(name: string): boolean {
  if (isAbsolute(name)) return hasAccess(name, constants.R_OK)
  const found = path
    .split(delimiter)
    .some((directory) => hasAccess(join(directory, name), constants.X_OK))
  return found || (name === 'docker-compose' && isPlugin('compose'))
}

function hasAccess(file: string, mode: number): boolean {
  try {
    accessSync(file, mode)
    return true
  } catch {
    return false
  }
}

/** Compose v2 is a plugin, not a command. */
function isPlugin(name: string): boolean {
  const env = { ...process.env, PATH: path }
  return spawnSync('docker', [name, 'version'], { env, stdio: 'ignore' }).status === 0
}
