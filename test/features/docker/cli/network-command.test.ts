/** Tests `starling docker network`: a real process and a real API, with a fake agent and a fake dockerd. */

import assert from 'node:assert/strict'
import { after, afterEach, before, describe, test } from 'node:test'
import { assertNetworkHasWantedSettings } from '../../../../src/cli/network-parameters.ts'
import type { AgentView } from '../../../../src/core/vocabulary/view.ts'
import {
  desiredDockerNetwork,
  formatCommandToCreateNetwork,
  pairActualAndWantedProperties,
} from '../../../../src/features/docker/cli/network-command.ts'
import {
  type FakeAgent,
  healthyView,
  parsePrefixOrThrow,
  startFakeAgent,
} from '../../../cli/fake-agent.ts'
import { type FakeDockerEngine, startFakeDockerEngine } from '../../../cli/fake-engine.ts'
import { type CliResult, runCliProcess } from '../../../cli/run.ts'

let agent: FakeAgent
let engine: FakeDockerEngine
before(async () => {
  agent = await startFakeAgent()
  engine = await startFakeDockerEngine()
  agent.view = plainView()
})
after(async () => {
  await engine.stop()
  await agent.stop()
})
afterEach(() => {
  agent.view = plainView()
  engine.version = '20.10.24+dfsg1'
  engine.networks = []
  engine.createNetworkError = ''
  engine.bodyOverride = ''
})

const cli = (...words: string[]): Promise<CliResult> =>
  runCliProcess(['docker', 'network', ...words], {
    STARLING_SOCKET: agent.socket,
    DOCKER_HOST: engine.host,
  })

/** Without an uplink of this machine, whose MTU would differ. */
const plainView = (): AgentView => ({ ...healthyView(), uplink: '' })

function viewWith(...subnets: readonly string[]): AgentView {
  const view = plainView()
  const [claim] = view.own.claims
  assert.ok(claim)
  const claims = subnets.map((text) => ({ ...claim, prefix: parsePrefixOrThrow(text) }))
  return { ...view, own: { ...view.own, claims } }
}

async function fails(outcome: Promise<CliResult>, code: number, why: RegExp): Promise<void> {
  const { code: exitCode, err, out } = await outcome
  assert.equal(exitCode, code, err)
  assert.match(err, why)
  assert.equal(err.trim().split('\n').length, 1)
  assert.equal(out, '')
}

const bridge = 'com.docker.network.bridge'

describe('starling docker network', () => {
  test('creates none in a rootless Docker', async (t) => {
    engine.queuedResponses.set('/info', [
      [200, { SecurityOptions: ['name=seccomp', 'name=rootless'] }],
    ])
    t.after(() => engine.queuedResponses.clear())
    await fails(
      cli('pods'),
      1,
      /rootless Docker cannot be connected.*: use a Docker that runs as root/,
    )
    assert.deepEqual(engine.networks, [])
  })

  test("creates the network once, on the agent's bridge and subnet", async () => {
    const { code, out, err } = await cli('pods')
    assert.deepEqual([code, err], [0, ''])
    assert.match(out, /^network pods gives containers addresses of 172\.16\.0\.0\/22: docker run/)
    const wanted = {
      Name: 'pods',
      Driver: 'bridge',
      CheckDuplicate: true,
      EnableIPv6: false,
      IPAM: { Driver: 'starling', Config: [{ Subnet: '172.16.0.0/22' }] },
      Options: { [`${bridge}.name`]: 'starling0', [`${bridge}.enable_ip_masquerade`]: 'false' },
    }
    assert.deepEqual(engine.networks, [wanted])
    const again = await cli('pods')
    assert.deepEqual([again.code, again.err], [0, ''])
    assert.match(again.out, /^network pods already exists, with the right options/)
    assert.equal(engine.networks.length, 1)
  })

  test("limits packets to the size of the uplink's", () => {
    const facts = { name: 'pods', bridge: 'starling0', subnets: ['172.16.0.0/22'], version: '28' }
    const networkOf = (mtu: number | undefined) => desiredDockerNetwork({ ...facts, mtu })
    const mtu = 'com.docker.network.driver.mtu'
    assert.equal(networkOf(1_400).options.get(mtu), '1400')
    for (const usual of [1_500, undefined]) assert.ok(!networkOf(usual).options.has(mtu))
    assert.match(formatCommandToCreateNetwork(networkOf(1_400)), new RegExp(` --opt ${mtu}=1400 `))
    const check = (wanted: number) =>
      assertNetworkHasWantedSettings(
        'docker',
        { ...facts, mtu: wanted },
        pairActualAndWantedProperties(networkOf(undefined), networkOf(wanted)),
      )
    assert.throws(() => check(1_400), new RegExp(`its option ${mtu} is not set and must be 1400:`))
    assert.doesNotThrow(() => check(9_000))
  })

  test('opens all ports to other hosts from Docker 28 on, and adds IPv6 if there is a subnet', async () => {
    agent.view = viewWith('172.16.0.0/22', 'fd00:10::/64')
    const modes = async (version: string) => {
      engine.version = version
      engine.networks = []
      assert.equal((await cli('pods')).code, 0)
      const [made] = engine.networks as {
        EnableIPv6: boolean
        IPAM: object
        Options: Record<string, string>
      }[]
      assert.equal(made?.EnableIPv6, true)
      assert.deepEqual(made.IPAM, {
        Driver: 'starling',
        Config: [{ Subnet: '172.16.0.0/22' }, { Subnet: 'fd00:10::/64' }],
      })
      return [
        made.Options[`${bridge}.gateway_mode_ipv4`],
        made.Options[`${bridge}.gateway_mode_ipv6`],
      ]
    }
    for (const version of ['20.10.24+dfsg1', '26.1.4', '27.5.1'])
      assert.deepEqual(await modes(version), [undefined, undefined], version)
    for (const version of ['28.0.0', '28.5.2', '29.0.0-rc.1'])
      assert.deepEqual(await modes(version), ['nat-unprotected', 'nat-unprotected'], version)
  })

  test('prints the equivalent command', async () => {
    engine.version = '28.2.2'
    agent.view = viewWith('172.16.8.0/22', 'fd00:10::/64')
    const { code, out } = await cli('pods', '--print')
    assert.equal(code, 0)
    assert.equal(
      out.trim(),
      'docker network create --driver bridge --ipam-driver starling --ipv6 --subnet 172.16.8.0/22 --subnet fd00:10::/64 ' +
        `--opt ${bridge}.name=starling0 --opt ${bridge}.enable_ip_masquerade=false ` +
        `--opt ${bridge}.gateway_mode_ipv4=nat-unprotected --opt ${bridge}.gateway_mode_ipv6=nat-unprotected pods`,
    )
    assert.deepEqual(engine.networks, [])
  })

  test('says how an existing network of that name differs, and keeps it', async () => {
    await cli('pods')
    const right = engine.networks[0]
    const cases: readonly (readonly [object, RegExp])[] = [
      [{ Driver: 'macvlan' }, /its driver is macvlan and must be bridge: docker network rm pods/],
      [{ IPAM: { Driver: 'default', Config: [] } }, /its IPAM driver is default and must be starl/],
      [
        { IPAM: { Driver: 'starling', Config: [{ Subnet: '172.16.4.0/22' }] } },
        /its subnet is 172\.16\.4\.0\/22 and must be 172\.16\.0\.0\/22/,
      ],
      [{ Options: {} }, /its option .*bridge\.name is not set and must be starling0/],
      [{ Options: null }, /its option .*bridge\.name is not set/],
      [{ EnableIPv6: true }, /its address family is IPv4 and IPv6 and must be IPv4/],
    ]
    for (const [change, why] of cases) {
      engine.networks = [{ ...right, ...change }]
      await fails(cli('pods'), 1, why)
      assert.equal(engine.networks.length, 1)
    }
  })

  test('creates no second network for the same bridge or subnet', async () => {
    await cli('pods')
    await fails(
      cli('others'),
      1,
      /network pods already has this host's bridge or subnet.*docker run --network pods/,
    )
    assert.equal(engine.networks.length, 1)
    engine.networks = [
      { Name: 'bridge', Driver: 'bridge', IPAM: { Config: [{ Subnet: '172.17.0.0/16' }] } },
      { Name: 'host', Driver: 'host', IPAM: { Driver: 'default', Config: null }, Options: null },
    ]
    assert.equal((await cli('others')).code, 0, "Docker's own networks are no obstacle")
  })

  test('without IPv4 needs Docker 28', async () => {
    agent.view = viewWith('fd00:10::/64')
    await fails(cli('pods'), 1, /no IPv4 subnet, which Docker 20\.10\.24.* needs: use Docker 28/)
    engine.version = '28.0.0'
    assert.equal((await cli('pods')).code, 0)
    const [made] = engine.networks as { EnableIPv4: boolean }[]
    assert.equal(made?.EnableIPv4, false)
  })

  test('needs a confirmed subnet, a bridge and an agent', async () => {
    agent.view = viewWith()
    await fails(cli('pods'), 1, /no confirmed subnet yet: starling status/)
    agent.view = { ...healthyView(), bridge: '' }
    await fails(cli('pods'), 1, /manages no bridge: start it without --bridge none/)
    await fails(cli('pods', '--socket', '/nowhere/a.sock'), 3, /no agent listens on/)
    assert.deepEqual(engine.networks, [])
  })

  test('says why Docker does not answer, and what to do', async () => {
    await fails(
      cli('pods', '--docker-host', 'unix:///nowhere/docker.sock'),
      1,
      /no Docker runs on \/nowhere\/docker\.sock: start it, or name its socket/,
    )
    await fails(cli('pods', '--docker-host', 'tcp://10.0.0.1:2375'), 2, /is not on this host/)
    await fails(cli('a/b'), 2, /"a\/b" is not a network name/)
    engine.bodyOverride = '<html>'
    await fails(cli('pods'), 1, /the server on that socket is not Docker: <html>/)
  })

  test("passes on Docker's refusal, and says where the driver comes from", async () => {
    engine.createNetworkError = 'Pool overlaps with other one on this address space'
    await fails(cli('pods'), 1, /Docker refuses network pods: Pool overlaps/)
    engine.createNetworkError = 'legacy plugin: plugin not found'
    await fails(cli('pods'), 1, /not found: start the agent with --docker-plugin \/run\/docker/)
  })

  test('prints a command for a recent Docker if none answers', async () => {
    const { code, out, err } = await cli('pods', '--print', '--docker-host', `${engine.host}.none`)
    assert.equal(code, 0)
    assert.match(out, /^docker network create .*gateway_mode_ipv4=nat-unprotected pods\n$/)
    assert.match(err, /for Docker 27, leave out/)
  })

  test('names the setting if Docker refuses because forwarding is off', async () => {
    engine.createNetworkError = 'IPv4 forwarding is disabled: and so on'
    await fails(cli('pods'), 1, /disabled: run sysctl -w net.ipv4.ip_forward=1/)
    engine.createNetworkError = 'IPv6 global forwarding is disabled: and so on'
    await fails(cli('pods'), 1, /disabled: run sysctl -w net.ipv6.conf.all.forwarding=1/)
  })

  test('prints its result as JSON', async () => {
    const { out } = await cli('pods', '--json')
    const answer = JSON.parse(out) as { network: string; created: boolean; command: string }
    assert.deepEqual([answer.network, answer.created], ['pods', true])
    assert.match(answer.command, /^docker network create .* pods$/)
    const refused = await cli('others', '--json')
    assert.equal(
      (JSON.parse(refused.out) as { error: { code: string } }).error.code,
      'bridge-in-use',
    )
  })
})
