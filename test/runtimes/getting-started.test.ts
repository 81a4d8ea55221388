/** Follows docs/getting-started.md as written on two hosts with ufw, and compares what each command prints. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { startDnsmasq } from '../../simulations/lab/dns.ts'
import { withLab } from '../e2e/lab.ts'
import { projectRoot } from '../project-root.ts'
import { DockerHost, makePackageAndImage } from './docker-host.ts'
import { eventually } from './machine.ts'

/** Stands in for Docker Hub's images. */
const importImages = `docker import stand-in.tar busybox
  docker import -c "CMD trap exit TERM; touch /www/index.html; httpd -f -h /www & wait" stand-in.tar nginx`

test('Getting started leads from nothing to a call by name, and back', (t) =>
  withLab('start', async (lab) => {
    const labHosts = [await lab.addHost(), await lab.addHost()]
    const router = await lab.addHost()
    await using _resolver = await startDnsmasq(router, router.address, ['--local=/#/'])
    const files = await makePackageAndImage(lab)
    const hosts = await Promise.all(labHosts.map((host) => DockerHost.createOn(host, files, 'ufw')))
    const onBoth = <T>(step: (host: DockerHost) => Promise<T>) => Promise.all(hosts.map(step))
    await using _hosts = {
      [Symbol.asyncDispose]: async () => void (await onBoth((host) => host.remove())),
    }
    await onBoth(async (host) => {
      await host.write('/etc/resolv.conf', `nameserver ${router.address}\n`)
      await host.boot()
      await host.sh(importImages)
    })
    const readRules = () => onBoth((host) => host.sh('ufw status; ip route show proto 83'))
    const before = await readRules()
    for (const rules of before) assert.equal(rules, 'Status: active')

    const steps = stepsIn(readFileSync(join(projectRoot, 'docs/getting-started.md'), 'utf8'))
    assert.ok(steps.length >= 10, `only ${steps.length} commands were found`)
    let invitation = ''
    const begun = performance.now()
    for (const { hostName, command, output } of steps) {
      const host = hosts.find((each) => each.host.name === hostName)
      assert.ok(host, hostName)
      // News takes up to a second to reach the other host. A person needs longer to type the next command.
      if (command.includes('http://web')) await eventually(host, 'starling names', /^web /m)
      if (command === 'starling status') await host.sh('starling status --wait')
      const printed = await host.sh(`${command.replace('INVITATION', invitation)} 2>&1`)
      // dpkg ends its lines as for a terminal.
      assert.match(`${withoutRandomParts(printed).replaceAll('\r', '')}\n`, patternOf(output))
      assert.doesNotMatch(printed, /^warning/m)
      invitation = /starling-invitation:\S+/.exec(printed)?.[0] ?? invitation
    }
    t.diagnostic(`the commands took ${Math.round((performance.now() - begun) / 1_000)} s`)
    assert.deepEqual(await readRules(), before)
  }))

interface Step {
  readonly hostName: string
  readonly command: string
  readonly output: string
}

/** A step is a line with a host's prompt. Its output is the rest of the code block, up to the next prompt. */
function stepsIn(page: string): Step[] {
  const step = /^ {4}(h\d)# (.*)\n((?: {4}(?!h\d# ).*\n|\n)*)/gm
  return [...page.matchAll(step)].map(([, hostName = '', command = '', output = '']) => ({
    hostName,
    command,
    output: output.replace(/^ {4}/gm, '').trim(),
  }))
}

/** Matches the whole output. A line with only dots stands for any lines, and dots after a colon for one word. */
function patternOf(output: string): RegExp {
  const literal = `${withoutRandomParts(output)}\n`.replace(/[$()*+.?[\\\]^{|}]/g, '\\$&')
  const dots = '\\.\\.\\.'
  const lines = literal
    .split(/(?<=\n)/)
    .map((line) => (line === `${dots}\n` ? '(?:.*\n)*' : line.replace(`:${dots}`, ':\\S+')))
  return new RegExp(`^${lines.join('')}$`)
}

/** Node ids and containers' addresses differ from run to run. */
function withoutRandomParts(text: string): string {
  return text.replace(/12D3Koo\w+/g, 'ID').replace(/\(10\.48\.[0-3]\.\d+:/, '(ADDRESS:')
}
