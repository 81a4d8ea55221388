/** Looks names up in a container of the image `stand-in`, with glibc, musl, Go, and nginx through 127.0.0.11. */

import assert from 'node:assert/strict'
import type { DockerHost } from '../../../runtimes/docker-host.ts'

/** A program in Go, which a container mounts. */
export const caddy = '/usr/bin/caddy'
export const clients = ['glibc', 'musl', 'go', 'nginx'] as const

/** Each proxy reports the address that it has resolved, because port 9 is closed everywhere. */
export const startProxies = `
  echo 'user root; pid /tmp/pid; events {} http { access_log off; resolver 127.0.0.11 ipv6=off valid=1s; server {
    listen 127.0.0.1:82 reuseport; error_page 502 = @tried;
    location / { proxy_bind 127.0.0.1; proxy_pass http://$arg_name:9; }
    location @tried { return 200 "$upstream_addr"; } } }' > /tmp/nginx.conf
  pidof nginx > /dev/null || nginx -e /dev/null -c /tmp/nginx.conf
  if [ -e /caddy ] && ! pidof caddy > /dev/null; then
    printf '%s\\n' ':83 {' 'reverse_proxy {query.name}:9' 'handle_errors {' 'respond "{http.error}" 200' '}' '}' > /tmp/Caddyfile
    GODEBUG=netdns=go HOME=/tmp /caddy start --config /tmp/Caddyfile --adapter caddyfile > /dev/null 2>&1
  fi`

/** Each call prints its arguments, the milliseconds that it took, and the first address, if there is one. */
const defineLookUp = `look_up() {
    local start=\${EPOCHREALTIME/./} found
    case $1 in
      glibc) found=$(getent ahosts $2) ;;
      musl) found=$(musl-lookup $2) ;;
      go) found=$(wget -qO- "127.0.0.1:83/?name=$2"); [[ $found != *lookup* ]] || found= ;;
      nginx) found=$(wget -qO- "127.0.0.1:82/?name=$2") ;;
    esac
    [[ $found =~ [0-9]+(\\.[0-9]+){3} ]]
    echo $1 $2 $(((\${EPOCHREALTIME/./} - start) / 1000)) $BASH_REMATCH
  }`

async function runLookUps(host: DockerHost, container: string, script: string) {
  const all = `${startProxies}\n${defineLookUp}\n${script}`
  const printed = await host.sh(`docker exec -i ${container} bash <<'END'\n${all}\nEND`)
  return printed.split('\n').map((line) => {
    const [client = '', name = '', ms, address = ''] = line.split(' ')
    return { client, name, ms: Number(ms), address }
  })
}

/** Returns the answer of each of `clients`, which is empty for a failure. */
export async function lookUp(host: DockerHost, container: string, name: string): Promise<string[]> {
  const script = clients.map((client) => `look_up ${client} ${name}`).join('\n')
  return (await runLookUps(host, container, script)).map(({ address }) => address)
}

/** No client repeats a query sooner. musl is the first. */
const retryMs = 2_500

/** Each client looks up 20 names a second while `disturb` runs. Returns the milliseconds of the slowest lookup. */
export async function assertNoLookupLost(
  [host, container]: readonly [DockerHost, string],
  expected: Readonly<Record<string, string>>,
  disturb: () => Promise<unknown>,
): Promise<number> {
  const inside = (script: string) => host.sh(`docker exec ${container} sh -c '${script}'`)
  await inside('rm -f /tmp/started /tmp/done')
  const running = runLookUps(
    host,
    container,
    `until [ -e /tmp/done ]; do
      for name in ${Object.keys(expected).join(' ')}; do
        for client in ${clients.join(' ')}; do look_up $client $name & done
        : > /tmp/started; usleep 45000
      done
    done; wait`,
  )
  await inside('until [ -e /tmp/started ]; do usleep 10000; done')
  await disturb().finally(() => inside(': > /tmp/done'))
  const all = await running
  assert.deepEqual(
    all.filter(({ name, address, ms }) => address !== expected[name] || ms >= retryMs),
    [],
  )
  return Math.max(...all.map(({ ms }) => ms))
}
