/**
 * Saves the files that a release stores, with what it reports about them, in test/released. Run it as root with
 * the release's commit. The run should use all that the release can store. Its keys are made for the run, and protect nothing.
 */

import assert from 'node:assert/strict'
import { cp, rm, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { runtimesDirectory } from '../../../../setup/runtimes.ts'
import { buildEarlierVersion } from '../../../../simulations/chaos/earlier-version.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { withLab } from '../../../e2e/lab.ts'
import { projectRoot } from '../../../project-root.ts'
import { DockerHost, makeReleasedPackage, saveStubImage } from '../../../runtimes/docker-host.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { type Report, summarize } from './report.ts'

const [commit = ''] = process.argv.slice(2)
const program = await buildEarlierVersion(commit)
assert.ok(program, 'name a commit of this clone')
const newToken = "starling admin token --name-pattern 'h*' --until 3650d"
const sharedFlags =
  '--pool 10.48.0.0/12 --pool fd00:48::/48 --accept-prefixes 10.48.0.0/12,fd00:48::/48,192.168.0.0/16 --encrypt on'

await withLab('record', async (lab) => {
  const deb = (await makeReleasedPackage(lab, commit)) ?? assert.fail()
  const files = [deb, await saveStubImage(lab.directory), join(runtimesDirectory, 'bin/grpcurl')]
  const h1 = await DockerHost.createOn(await lab.addHost(), files)
  await using _h1 = { [Symbol.asyncDispose]: () => h1.remove() }
  const peers = [await lab.addHost(), await lab.addHost(), await lab.addHost()] as const
  for (const name of ['bridge', 'portmap', 'bandwidth', 'loopback', 'firewall'])
    await cp(`/usr/lib/cni/${name}`, h1.outerPathOf(`/opt/cni/bin/${name}`))
  await h1.host.ip(`route add default via ${peers[0].address}`)
  await h1.write('/etc/resolv.conf', `search lan\nnameserver ${peers[0].address}\n`)
  await h1.boot()
  await h1.sh(`apt install ./${basename(deb)}`)
  await formCluster(h1, peers)
  await startContainers(h1)

  const [far, revoked, lockedOut] = peers
  await far.callApi('AllocateLease', { id: 'vm2', name: 'far' })
  const { node } = await revoked.callApi('Status')
  await h1.sh(`starling admin revoke ${node} > revocation; starling admin install revocation`)
  // The rotation stays unfinished, because `far` never switches.
  await h1.sh(`starling key rotate --without ${lockedOut.name}`)
  await Promise.all([revoked, lockedOut].map((each) => each.stopAgent('SIGKILL')))
  await eventually(h1, 'starling services gone.blog --json', /"containers": \[\]/)
  await eventually(h1, 'starling names', /\bfar\b/)

  const report = await askRelease(h1)
  const { software } = JSON.parse(await h1.sh('starling status --json || true'))
  await h1.sh('systemctl stop starling; rm -f /var/lib/starling/{lock,reserve}')
  const directory = join(projectRoot, 'test/released', `${software}-${commit.slice(0, 7)}`)
  for (const [name, path] of Object.entries({ etc: '/etc/starling', state: '/var/lib/starling' })) {
    await rm(join(directory, name), { recursive: true, force: true })
    await cp(h1.outerPathOf(path), join(directory, name), { recursive: true })
  }
  await writeFile(join(directory, 'reported.json'), `${JSON.stringify(report, null, 2)}\n`)
})

async function formCluster(h1: DockerHost, peers: readonly LabHost[]): Promise<void> {
  const { operatorKey } = JSON.parse(await h1.sh('starling admin init --json'))
  const flags = `${sharedFlags} --operator-key ${operatorKey}`
  await h1.sh(`mkdir -p /etc/starling; (umask 077; ${newToken} > /etc/starling/token)
    starling up ${flags} --join-token-file /etc/starling/token --open-firewall --share-labels traefik`)
  const { node } = JSON.parse(await h1.sh('starling status --json || true'))
  await h1.sh(`starling admin admit ${node} --name h1 --announce 192.168.77.0/24 --until 3650d > certificate
    starling admin install certificate; starling announce 192.168.77.0/24`)
  const key = join(h1.host.directory, 'first.key')
  await cp(h1.outerPathOf('/etc/starling/cluster.key'), key)
  for (const peer of peers) {
    const own = `--seed ${h1.host.address} --cluster-key-file ${key} --join-token ${await h1.sh(newToken)}`
    await peer.startAgent(`${flags} ${own} --dns --isolate projects`.split(' '), program)
  }
  for (const peer of peers) await peer.waitForNote('claim-confirmed')
  await h1.sh('starling set isolate=projects')
}

/** Takes addresses by hand, as Nomad and podman do, with Docker, with plain Compose and with `starling compose`. */
async function startContainers(h1: DockerHost): Promise<void> {
  await h1.sh(`starling ip allocate vm1 --name near; starling ip allocate vm0; starling ip release vm0
    starling cni install --bin-dir /opt/cni/bin --conf-dir /etc/cni/net.d`)
  const { plugins, ...network } = JSON.parse(await h1.sh('cat /etc/cni/net.d/*.conflist'))
  await h1.write('/root/bridge.json', JSON.stringify({ ...network, ...plugins[0] }))
  const job = 'NOMAD_NAMESPACE=prod;NOMAD_JOB_ID=billing;NOMAD_GROUP_NAME=api;starling.address=auto'
  for (const [id, args] of Object.entries({ job, tool: 'K8S_POD_NAME=tool' }))
    await h1.sh(`ip netns add ${id}; export CNI_COMMAND=ADD CNI_CONTAINERID=${id} CNI_IFNAME=eth0 CNI_PATH=/opt/cni/bin
      CNI_NETNS=/run/netns/${id} CNI_ARGS='IgnoreUnknown=1;${args}' /opt/cni/bin/bridge < bridge.json`)

  const image = 'stand-in'
  const labels = {
    'starling.address': 'auto',
    'starling.lan': `${h1.host.address.replace(/\d+$/, '200')}:80`,
    'starling.check': '80',
    'starling.allow': 'shop',
    'traefik.enable': 'true',
  }
  const blog = {
    services: { web: { image, labels }, gone: { image, labels: { 'starling.address': 'auto' } } },
    networks: { default: { name: 'starling', external: true } },
  }
  const shop = {
    services: { front: { image, networks: ['front', 'back'] }, db: { image, networks: ['back'] } },
    networks: { front: {}, back: { internal: true } },
  }
  for (const [name, file] of Object.entries({ blog, shop }))
    await h1.write(`/root/${name}/compose.yaml`, JSON.stringify(file))
  const command = 'CMD trap exit TERM; httpd -f -p 80 -h /www & wait'
  await h1.sh(`docker import -c '${command}' stand-in.tar stand-in
    docker import -c '${command}' -c 'LABEL starling.allow=blog' stand-in.tar labelled
    docker run -d --name plain --network starling labelled
    (cd blog; docker compose up -d); (cd shop; starling compose up -d)`)
  await eventually(h1, 'starling services gone.blog', /ready/)
  await h1.sh('cd blog; docker compose rm -sf gone')
}

async function askRelease(h1: DockerHost): Promise<Report> {
  const ask = async (words: string) => JSON.parse(await h1.sh(`starling ${words} --json || true`))
  const inspected: {
    Id: string
    Config: { Labels: Record<string, string> }
    NetworkSettings: { Networks: { starling: { MacAddress: string } } }
  }[] = JSON.parse(await h1.sh('docker inspect $(docker ps -q)'))
  const isCompared = ([key]: [string, string]) =>
    /^(starling\.|traefik\.enable|com\.docker\.compose\.(project|service)$)/.test(key)
  const { formerMacs } = JSON.parse(
    await h1.sh(`./grpcurl -plaintext -emit-defaults -d '{"project":"shop"}' \\
      unix:///run/starling/starling.sock starling.v1.Operator/ComposeProject`),
  )
  return {
    recordedAt: new Date().toISOString(),
    agent: summarize({
      status: await ask('status'),
      claims: (await ask('claims')).claims,
      peers: (await ask('peers')).peers,
      leases: (await ask('ip list')).leases,
      names: (await ask('names')).names,
      services: (await ask('services')).services,
      policy: (await ask('policy')).containers,
      settings: (await ask('config --config /etc/starling/starling.yaml')).settings,
    }),
    certificate: await h1.sh('tail -n 1 certificate'),
    revocation: await h1.sh('tail -n 1 revocation'),
    containers: inspected.map(({ Id, Config, NetworkSettings }) => ({
      id: Id,
      mac: NetworkSettings.Networks.starling.MacAddress,
      labels: Object.fromEntries(Object.entries(Config.Labels).filter(isCompared)),
    })),
    compose: { formerMacs },
    ufwRules: (await h1.sh('ufw show added')).match(/(?<=^ufw ).*(?= comment 'starling'$)/gm) ?? [],
  }
}
