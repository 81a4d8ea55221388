/** Pushes the release's image to a registry as the workflow does, and forms a cluster of two hosts that lack it. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { appendFile, mkdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { test } from 'node:test'
import { releaseNotes } from '../../packaging/release-notes.ts'
import { repositoryOf } from '../../packaging/repository.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import { run, stopProcess } from '../../simulations/lab/programs.ts'
import { version } from '../../src/config/version.ts'
import { runShellCommand, until, withLab } from '../e2e/lab.ts'
import { projectRoot } from '../project-root.ts'
import { DockerHost, type DockerHostKind } from '../runtimes/docker-host.ts'
import { lineForOtherHosts, waitUntilOk } from '../runtimes/image-host.ts'
import { eventually } from '../runtimes/machine.ts'
import { imageArchivePath } from './files.ts'

const workflow = {
  GITHUB_SERVER_URL: 'https://git.test',
  GITHUB_REPOSITORY: 'Team/Starling',
  GITHUB_ACTOR: 'maintainer',
  GITHUB_TOKEN: 'token',
}
const repository = repositoryOf(workflow) ?? assert.fail()
const { registry } = repository
const image = `${repository.image}:${version}`
/** The lab has no DNS server for outside names. */
const withoutResolver = '--dns-resolver none'

test('a published image', (t) =>
  withLab('registry', async (lab) => {
    const server = await lab.addHost()
    await prepare(server)

    await t.test('is pushed unchanged, and only by the repository that it names', async () => {
      await using _ = await startRegistry(server, { htpasswd: { realm: 'lab', path: 'users' } })
      const push = `${process.execPath} ${projectRoot}/packaging/publish.ts push .`
      await assert.rejects(onServer(server, `GITHUB_TOKEN=wrong ${push}`), /skopeo login failed/)
      await assert.rejects(onServer(server, `GITHUB_REPOSITORY=a/b ${push}`), /has no release for/)
      await onServer(server, push)
      assert.equal(
        await onServer(server, `skopeo inspect --raw --creds maintainer:token docker://${image}`),
        await run(['skopeo', 'inspect', '--raw', `oci-archive:${imageArchivePath}`]),
      )
    })

    await t.test('lets two new hosts form a cluster with one line each', async () => {
      await using _ = await startRegistry(server)
      await using h1 = await boot(await lab.addHost(), 'Docker 20.10', server)
      await using h2 = await boot(await lab.addHost(), 'ufw', server)
      await h2.sh('ufw disable')
      const changelog = `## ${version} (2027-01-01)`
      const notes = releaseNotes({ version, tag: `v${version}`, changelog, repository })
      const first = lineForOtherHosts(notes.trim())
      const second = lineForOtherHosts(await h1.sh(`${first} ${withoutResolver}`))
      assert.ok(second.includes(` ${image} up --join `), second)
      await h2.sh(`${second} ${withoutResolver}`)
      assert.match(await waitUntilOk(h1, '--cluster'), /all 2 hosts/)

      const node = `--network starling --dns 169.254.83.53 --no-healthcheck --entrypoint node ${image} -e`
      await h1.sh(
        `docker run -d --name web ${node} 'http.createServer((_, reply) => reply.end()).listen(80)'`,
      )
      await eventually(
        h2,
        `docker run --rm ${node} 'fetch("http://web").then(console.log)'`,
        /status: 200/,
      )
    })
  }))

/** Makes the registry's certificate and user, and a release whose manifest names the registry. */
async function prepare(server: LabHost): Promise<void> {
  const at = (name: string) => join(server.directory, name)
  await mkdir(server.directory, { recursive: true })
  await writeFile(at('hosts'), `${server.address} ${registry}\n`)
  await symlink(imageArchivePath, at(basename(imageArchivePath)))
  await writeFile(at('starling.yaml'), `image: ${image}\n`)
  await onServer(
    server,
    `sha256sum starling* > SHA256SUMS
    echo "$GITHUB_ACTOR:$(caddy hash-password --plaintext "$GITHUB_TOKEN")" > users
    openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.crt -subj /CN=lab -addext subjectAltName=DNS:${registry}`,
  )
}

/** `ip netns exec` makes a mount namespace, so the machine's own /etc/hosts stays as it is. */
function onServer({ namespace, directory }: LabHost, script: string): Promise<string> {
  const env = { ...workflow, SSL_CERT_FILE: join(directory, 'ca.crt'), NO_PROXY: '*' }
  const shell = ['sh', '-ec', `mount --bind hosts /etc/hosts; ${script}`]
  return run(['ip', 'netns', 'exec', namespace, ...shell], { cwd: directory, env })
}

/** Without `auth`, anybody can pull. */
async function startRegistry(server: LabHost, auth?: object): Promise<AsyncDisposable> {
  const { namespace, directory: cwd } = server
  const http = { addr: ':443', tls: { certificate: 'ca.crt', key: 'key.pem' } }
  const storage = { filesystem: { rootdirectory: join(cwd, 'store') } }
  await writeFile(join(cwd, 'config.yml'), JSON.stringify({ version: '0.1', http, storage, auth }))
  const words = ['netns', 'exec', namespace, 'docker-registry', 'serve', 'config.yml']
  const child = spawn('ip', words, { cwd, stdio: 'ignore' })
  await until('the registry listens', async () =>
    /:443 /.test(await runShellCommand(server, 'ss -ltn')),
  )
  return { [Symbol.asyncDispose]: async () => void (await stopProcess(child)) }
}

async function boot(
  host: LabHost,
  kind: DockerHostKind,
  server: LabHost,
): Promise<DockerHost & AsyncDisposable> {
  const read = (name: string) => readFile(join(server.directory, name), 'utf8')
  const machine = await DockerHost.createOn(host, [], kind)
  await machine.write(`/etc/docker/certs.d/${registry}/ca.crt`, await read('ca.crt'))
  await machine.write('/etc/resolv.conf', '')
  await appendFile(machine.outerPathOf('/etc/hosts'), await read('hosts'))
  await machine.boot()
  assert.equal(await machine.sh('docker images --quiet'), '')
  return Object.assign(machine, { [Symbol.asyncDispose]: () => machine.remove() })
}
