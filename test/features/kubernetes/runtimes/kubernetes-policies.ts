/** Checks NetworkPolicies with real traffic, on a cluster where `deployWebServers` has run. */

import assert from 'node:assert/strict'
import { webImage } from '../../../runtimes/images.ts'
import { eventually } from '../../../runtimes/machine.ts'
import { podAddresses } from './kubernetes-checks.ts'
import type { KubernetesCluster, KubernetesWorker } from './kubernetes-cluster.ts'

const makePolicy = (name: string, spec: object) => ({
  apiVersion: 'networking.k8s.io/v1',
  kind: 'NetworkPolicy',
  metadata: { name, labels: { check: 'policy' } },
  spec,
})
const selectApp = (app: string) => ({ podSelector: { matchLabels: { app } } })

export const webIngressPolicy = (worker: KubernetesWorker) =>
  makePolicy('server', {
    ...selectApp(`web-${worker.machine.host.name}`),
    ingress: [{ from: [selectApp('friend')], ports: [{ port: 80 }] }],
  })

export async function kubectlApply(
  cluster: KubernetesCluster,
  items: readonly object[],
): Promise<void> {
  await cluster.controlPlane.write(
    '/srv/policy.json',
    JSON.stringify({ apiVersion: 'v1', kind: 'List', items }),
  )
  await cluster.kubectl('apply -f policy.json')
}

/**
 * Asserts that network policies are enforced. The node `server` runs the Pod that the policy selects. The node
 * `remote` is behind the router that joins the test cluster's two LANs.
 */
export async function assertNetworkPoliciesAreEnforced(
  cluster: KubernetesCluster,
  { server, remote }: Record<'server' | 'remote', KubernetesWorker>,
): Promise<void> {
  const web = `web-${server.machine.host.name}`
  const service = await cluster.kubectl(`get service ${web} -o jsonpath={.spec.clusterIP}`)
  const targets = [service, ...(await podAddresses(cluster, server)).slice(0, 1)]
  const [unprotectedAddress] = await podAddresses(cluster, remote)
  const get = (target: string | undefined, seconds: number) =>
    `timeout ${seconds} wget -qO- http://${target}/cgi-bin/who > /dev/null 2>&1 && echo passed || echo dropped`
  const pod = (
    name: string,
    app: string,
    { name: nodeName }: KubernetesWorker,
    calls: readonly string[],
  ) => ({
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name, labels: { app, check: 'policy' } },
    spec: {
      nodeName,
      terminationGracePeriodSeconds: 0,
      containers: [
        {
          name,
          image: webImage,
          args: ['sh', '-c', `${calls.join('\n')}\necho ended; sleep inf`],
          // Connect from a postStart hook, to test that the policy admits a Pod before the API server knows the Pod's
          // address. kubelet reports the address only after the hook ends.
          ...(app === 'friend' && {
            lifecycle: {
              postStart: {
                exec: {
                  command: [
                    'sh',
                    '-c',
                    `until wget -qO- http://${service}/big; do :; done > /dev/null`,
                  ],
                },
              },
            },
          }),
        },
      ],
    },
  })
  await kubectlApply(cluster, [
    webIngressPolicy(server),
    makePolicy('friend', {
      ...selectApp('friend'),
      egress: [{ to: [selectApp(web)] }],
      policyTypes: ['Egress'],
    }),
  ])
  await eventually(server.machine, 'starling policy', /NetworkPolicy default\/server/)
  // Each Pod makes its requests as soon as it starts, so the policy must already be correct for its first packet.
  const friendRequests = [get(unprotectedAddress, 1), ...targets.map((target) => get(target, 30))]
  const strangerRequests = [...targets.map((target) => get(target, 1)), get(unprotectedAddress, 30)]
  const expected = new Map([
    ['friend', 'dropped passed passed ended'],
    ['stranger', 'dropped dropped passed ended'],
  ])
  const pods = Object.entries({ near: server, far: remote }).flatMap(([place, worker]) => [
    pod(`friend-${place}`, 'friend', worker, friendRequests),
    pod(`stranger-${place}`, 'stranger', worker, strangerRequests),
  ])
  await kubectlApply(cluster, pods)
  for (const { metadata } of pods) {
    const printed = await eventually(cluster.controlPlane, `kubectl logs ${metadata.name}`, /ended/)
    assert.equal(printed.replaceAll('\n', ' '), expected.get(metadata.labels.app), metadata.name)
  }
  assert.equal(
    await cluster.kubectl(`exec deployment/${web} -- sh -c '${get(service, 30)}'`),
    'passed',
  )
  await cluster.kubectl('label pod friend-far app=former --overwrite')
  await eventually(
    cluster.controlPlane,
    `kubectl exec friend-far -- sh -c '${get(service, 1)}'`,
    /dropped/,
  )
  await cluster.kubectl('delete pods,networkpolicies -l check=policy')
  await eventually(server.machine, 'starling policy', /^(?!.*isolated)/s)
}
