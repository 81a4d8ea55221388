/** Installs, upgrades and removes the tarball with the manual's commands, on a booted host without the package. */

import assert from 'node:assert/strict'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { ownPlatform, platformNamed } from '../../packaging/native.ts'
import { nodeFor } from '../../packaging/node.ts'
import { makeTarball } from '../../packaging/tarball.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import { requireRootAndIproute } from '../../simulations/lab/iproute.ts'
import { Lab } from '../../simulations/lab/lab.ts'
import { RouteMonitor } from '../../simulations/lab/route-monitor.ts'
import { version } from '../../src/config/version.ts'
import { statusOf, until } from '../e2e/lab.ts'
import { projectRoot } from '../project-root.ts'
import { readCodeBlockFromGuide } from '../runtimes/guide.ts'
import { MinimalDebianRootfs } from './bare-debian.ts'
import { BootedSystem } from './booted.ts'

const { architecture } = platformNamed(ownPlatform)
const unpacked = `starling-${version}-linux-${architecture}`
const unit = '/etc/systemd/system/starling.service'
const sysctls = '/etc/sysctl.d/50-starling.conf'
const guide = (index: number): string =>
  readCodeBlockFromGuide('docs/guides/install.md', 'Other distributions', index).replaceAll(
    'amd64',
    architecture,
  )

describe('the tarball', () => {
  const lab = new Lab({ name: 'starling-tarball' })
  let host: LabHost
  let machine: BootedSystem

  before(async () => {
    requireRootAndIproute()
    await lab.up()
    host = await lab.addHost()
    const packages = ['libstdc++6', 'systemd', 'nftables', 'iptables', 'iproute2']
    const debian = await MinimalDebianRootfs.make(join(lab.directory, 'debian'), packages)
    // A space in the path must not matter.
    const destination = join(debian.root, 'root/my downloads')
    await mkdir(destination, { recursive: true })
    const node = await nodeFor(projectRoot, ownPlatform)
    await makeTarball({ project: projectRoot, destination, platform: ownPlatform, node })
    await mkdir(join(debian.root, 'usr/local/bin'), { recursive: true })
    machine = await BootedSystem.boot(host, debian)
  })
  after(async () => {
    await machine?.remove()
    await lab.down()
  })

  const attempt = (script: string) =>
    machine.run('sh', '-ec', `PATH=/usr/local/bin:$PATH; cd /root/my*; umask 077\n${script}`)
  const sh = async (script: string): Promise<string> => {
    const { exitCode, stdout, stderr } = await attempt(script)
    assert.equal(exitCode, 0, `${script}\n${stdout}${stderr}`)
    return stdout
  }
  const traces = () => sh('find /etc /opt /usr /var -name "*starling*" 2> /dev/null || true')
  const pid = () => machine.unitProperty('starling', 'MainPID')

  it('installs nothing in a dry run, or beside another installation', async () => {
    const plan = await sh(
      `tar xf *.tar.gz --no-same-permissions; ${unpacked}/starling up --dry-run`,
    )
    assert.match(plan, /would install starling .* in \/opt\/starling\n.*would run systemctl/s)
    assert.equal(await traces(), '')
    const other = '/usr/lib/systemd/system/starling.service'
    await sh(`printf '[Service]\\nExecStart=/bin/true\\n' > ${other}`)
    const { exitCode, stderr } = await attempt(`${unpacked}/starling up`)
    assert.equal(exitCode, 2)
    assert.match(stderr, /nothing was changed, because \S+starling.service belongs to another/)
    assert.equal(await traces(), `${other}\n`)
    await sh(`rm ${other}; systemctl daemon-reload`)
  })

  it('is installed and started by its own starling up, and works without the unpacked files', async () => {
    // A user with a strict umask unpacks it. The lab has no resolver.
    const [unpack = '', up] = guide(0).split('\n')
    await sh(
      `${unpack} --no-same-permissions; echo secret > ${unpacked}/key; chown -hR 1000 ${unpacked}`,
    )
    assert.equal((await attempt(`${up} --pool none`)).exitCode, 2)
    assert.equal(await traces(), '', 'a wrong option installs nothing')
    assert.match(await sh(`${up} --dns-resolver none`), /only host/)
    assert.equal(await sh('find /opt /etc ! -user root -o -name key'), '')
    await sh(`mv ${unpacked} elsewhere; systemctl restart starling; starling status`)
    assert.equal(await machine.unitProperty('starling', 'UnitFileState'), 'enabled')
    assert.match(await sh(`cat /proc/${await pid()}/status`), /^CapBnd:\s*0*3001$/m)
    assert.match(await sh(`cat ${sysctls}`), /^net.core.rmem_max = /m)
    const dropIn = await sh('cat /etc/systemd/system/docker.service.d/*')
    await sh(/(?<=^ExecStartPre=-).*/m.exec(dropIn)?.[0] ?? assert.fail(dropIn))
    const asNobody = 'setpriv --reuid 65534 starling --version'
    assert.equal(await sh(asNobody), `${version}\n`)
    const before = await pid()
    assert.doesNotMatch(await sh('elsewhere/starling up; starling up'), /installed|warning/)
    assert.equal(await pid(), before)
  })

  it("is upgraded by a later one's, which changes no route and keeps an edited file", async () => {
    const other = await lab.addHost()
    const key = (await sh('cat /etc/starling/cluster.key')).trim()
    await other.startAgent(['--seed', host.address, '--cluster-key', key, '--pool', '10.48.0.0/12'])
    await until('packets pass', async () => (await statusOf(other))?.paths.works === 1)
    const before = await pid()
    const monitor = await RouteMonitor.start(host.namespace)
    const output = await sh(`
      echo '# mine' >> ${sysctls}
      echo mine > /opt/starling/notes
      sed -i /^CHANGELOG.md$/d elsewhere/system/files
      echo '9.9.9 later' > elsewhere/system/build
      for file in ${unit} ${sysctls}; do echo '# later' >> elsewhere/system$file; done
      elsewhere/starling up`)
    assert.match(
      output,
      /installed starling 9\.9\.9 in.*kept your \/etc\/sysctl.* 1 of 1 path passed/s,
    )
    assert.notEqual(await pid(), before)
    await sh('test -e /opt/starling/notes; test ! -e /opt/starling/CHANGELOG.md')
    assert.equal(await sh(`tail -qn 1 ${unit} ${sysctls}`), '# later\n# mine\n')
    assert.deepEqual(await monitor.stop(), [])
  })

  it('is also upgraded if the later one is unpacked over it', async () => {
    await sh(`
      echo '9.9.10 last' > /opt/starling/system/build
      echo '# last' >> /opt/starling/system${unit}
      starling up`)
    assert.equal(await sh(`tail -n 1 ${unit}`), '# last\n')
  })

  it('is removed, and leaves only the files of the operator', async () => {
    assert.match(await sh(guide(1)), /uninstall removes it\n.*kept \/etc\/sysctl/s)
    assert.equal(await traces(), `${sysctls}\n/opt/starling\n`)
    assert.equal(await sh('ls /opt/starling'), 'notes\n')
    assert.deepEqual(await host.routes(), [])
    assert.doesNotMatch(await sh('ip link; nft list ruleset'), /starling/)
  })
})
