/**
 * Tests the configurations by name in docs/guides/proxies.md with the real proxies. The backend is the `api` service of
 * the example project `store`, on two hosts.
 */

import { cp } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { runtimesDirectory } from '../../setup/runtimes.ts'
import { copyPrograms } from '../../simulations/chaos/image.ts'
import type { DockerHost } from './docker-host.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { eventually } from './machine.ts'

const proxyGuideBlock = readCodeBlockFromGuide.bind(null, 'docs/guides/proxies.md')
const dockerGuideBlock = (index: number) =>
  readCodeBlockFromGuide('docs/reference/compose.md', 'Without starling compose', index)
const indented = (text: string): string => text.replace(/^/gm, '    ')

const traefikLabels = proxyGuideBlock('Traefik by name')
const labelsOfTwoSites = [
  traefikLabels,
  ...(traefikLabels.match(/^.*traefik\.http.*/gm) ?? []).map((line) =>
    line.replace(/\bapi\b(?!\.store)/g, 'second'),
  ),
].join('\n')

const proxies = {
  // Keep-alive is turned off, so that even sequential requests are spread over the backends.
  traefik: {
    settings: '',
    words:
      '--providers.docker.exposedbydefault=false --global.checknewversion=false --serverstransport.maxidleconnsperhost=-1',
  },
  caddy: {
    settings: `:80 {\n${proxyGuideBlock('Caddy')}\n}`,
    words: 'run --adapter caddyfile --config FILE',
  },
  haproxy: {
    settings: `defaults\nmode http\nfrontend web\nbind :80\ndefault_backend api\n${proxyGuideBlock('HAProxy')}`,
    words: '-n 100 -f FILE',
  },
  nginx: {
    settings: `daemon off; events {} http { access_log off; server { location / { ${proxyGuideBlock('nginx')} } } }`,
    words: '-e stderr -c FILE',
  },
  prometheus: {
    settings: proxyGuideBlock('Prometheus by name'),
    words: '--web.listen-address :80 --config.file FILE',
  },
}

const composeServiceYaml = (name: string, words: string): string => `
  ${name}:
    image: nginx
    command: ${name} ${words.replace('FILE', `/edge/${name}.conf`)}
    environment: [PATH=/edge/bin:/edge/sbin:/bin:/usr/sbin, LD_LIBRARY_PATH=/edge/lib/x86_64-linux-gnu]
    volumes: [.:/edge, /run/docker.sock:/var/run/docker.sock]
${indented(dockerGuideBlock(0))}
${name === 'traefik' ? indented(labelsOfTwoSites) : ''}`

export async function testExamplesInProxyGuide(t: TestContext, host: DockerHost): Promise<void> {
  await copyPrograms(host.outerPathOf('/root/edge'), ['caddy', 'haproxy', 'prometheus'])
  await cp(join(runtimesDirectory, 'bin/traefik'), host.outerPathOf('/root/edge/bin/traefik'))
  const all = Object.entries(proxies)
  for (const [name, { settings }] of all)
    await host.write(`/root/edge/${name}.conf`, `${settings}\n`)
  const services = all.map(([name, { words }]) => composeServiceYaml(name, words)).join('')
  await host.write(
    '/root/edge/docker-compose.yml',
    `services:${services}\n${dockerGuideBlock(1)}\n`,
  )
  await host.sh('docker compose --project-directory edge up -d')
  const get = 'busybox wget -qO- --header "Host: api.example.com" http://127.0.0.1'
  for (const [name] of all) {
    const backends =
      name === 'prometheus'
        ? `${get}/api/v1/targets | grep -o "scrapeUrl[^,]*"`
        : `for i in $(seq 20); do ${get}; done | cut -d " " -f 1`
    await t.test(`${name} finds the containers of both hosts`, async () => {
      await eventually(
        host,
        `docker exec edge-${name}-1 sh -c '${backends}' | sort -u | wc -l`,
        /^2$/,
      )
    })
  }
  await host.sh('docker compose --project-directory edge down -t 0; rm -r edge')
}
