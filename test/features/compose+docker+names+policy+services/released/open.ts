/** Starts today's core on the files of a release, through the readers that the daemon uses at its start. */

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { loadAdmissionConfig } from '../../../../src/adapters/store/admission.ts'
import { loadOrCreateIdentity } from '../../../../src/adapters/store/identity.ts'
import { openLeaseStore } from '../../../../src/adapters/store/lease-store.ts'
import { openStore, readStoredPools } from '../../../../src/adapters/store/store.ts'
import { loadOrCreateWireguardSecret } from '../../../../src/adapters/store/wireguard-secret.ts'
import { journalFileAt } from '../../../../src/cli/changes/journal-file.ts'
import { formatConfigProblems, loadConfig } from '../../../../src/config/config.ts'
import { settingsSchemaOf } from '../../../../src/config/schema.ts'
import { recordUnlessTombstone } from '../../../../src/core/records/record.ts'
import { ClusterKeys } from '../../../../src/daemon/cluster-keys.ts'
import { addEnforcement } from '../../../../src/daemon/enforcement.ts'
import { loadFeatures } from '../../../../src/daemon/feature.ts'
import { buildAgentConfig, type CoreDeps } from '../../../../src/daemon/wiring.ts'
import { ProjectStore } from '../../../../src/features/compose/project-store.ts'
import { ContainerLabelStore } from '../../../../src/features/docker/container-label-store.ts'
import {
  containerLabelsFilePath,
  networkNameFilePath,
} from '../../../../src/features/docker/dockerd.ts'
import { features } from '../../../../src/features/features.ts'
import { servicesFeatureFactory } from '../../../../src/features/services/core/services.ts'
import { deriveWireguardKey } from '../../../../src/wire/wireguard-key.ts'
import { TestCluster, type TestHost } from '../../../core/agent/harness.ts'

/** `directory` has `etc` and `state`, and may be changed. */
export async function openFiles(directory: string) {
  const stateDir = join(directory, 'state')
  const loaded = loadConfig({
    schema: settingsSchemaOf(features),
    args: ['--config', join(directory, 'etc/starling.yaml'), '--state-dir', stateDir],
    env: {},
    host: { hostname: 'h1' },
    storedPools: readStoredPools,
  })
  if (!loaded.ok) assert.fail(formatConfigProblems(loaded.problems))
  const { config } = loaded
  const keys = await loadOrCreateIdentity(stateDir, () => assert.fail('a new identity was made'))
  const stored = await (await openStore(stateDir, keys.id)).load()
  const leases = await openLeaseStore(stateDir, keys.id, true)
  await leases.close()
  // Without tables, it does not ask this machine's kernel.
  const snapshot = await addEnforcement({ ...stored, leases: leases.stored }, loaded, [])
  const admission = await loadAdmissionConfig({ config, keys, stored: stored.own })
  assert.ok(typeof admission === 'object', String(admission))
  const projects = new ProjectStore(stateDir)
  await projects.load()
  return {
    config,
    settings: loaded.settings,
    keys,
    clusterKeys: new ClusterKeys(config),
    wireguardKey:
      config.encryption && deriveWireguardKey(await loadOrCreateWireguardSecret(stateDir), keys.id),
    snapshot,
    admission,
    features: await loadFeatures(features, config),
    projects,
    labels: new ContainerLabelStore(containerLabelsFilePath(stateDir)),
    readDockerNetwork: () => readFile(networkNameFilePath(stateDir), 'utf8'),
    journal: await journalFileAt(join(directory, 'etc/journal'), config.protocol).read(),
  }
}

/** Starts the core as after a restart of the agent at `time`. No peer and no container runtime answers. */
export function startCore(deps: Omit<CoreDeps, 'bootId'>, time: Date): TestHost {
  const { keys, snapshot } = deps
  const nextHops = recordUnlessTombstone(snapshot.own.entry)?.nextHops ?? []
  const leases = typeof snapshot.leases === 'object' ? snapshot.leases.leases : []
  const lease = leases.find(({ witness }) => witness.bootId !== '')
  assert.ok(nextHops[0] && lease, 'the record or the leases are lost')
  const cluster = new TestCluster()
  const config = buildAgentConfig({ ...deps, bootId: lease.witness.bootId })
  const host = cluster.startHost(
    { keys, id: keys.id, name: config.name, nextHop: nextHops[0], signer: config.signEntry },
    { ...config, snapshot, wallOffsetMs: time.getTime() - cluster.now },
  )
  if (host.agent.view().needsServices?.()) {
    const { isolate } = host.agent.view()
    const createStateMachine = servicesFeatureFactory({ mac: '', absent: [], isolate })
    host.push({ type: 'services-loaded', createStateMachine })
  }
  cluster.advance(config.timing.joinTimeoutMs + 2_000)
  return host
}
