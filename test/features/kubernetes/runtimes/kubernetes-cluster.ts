/**
 * Runs a real Kubernetes cluster with no Pod network installed, on two LANs joined by a router without internet access.
 */

import type { Node, Pod } from 'kubernetes-types/core/v1.d.ts'
import { Lab } from '../../../../simulations/lab/lab.ts'
import { pauseImage, saveImages } from '../../../runtimes/images.ts'
import { eventually, IsolatedMachine } from '../../../runtimes/machine.ts'

export interface KubernetesClusterOptions {
  readonly proxyMode: 'iptables' | 'nftables'
  /** The Pod range, which is divided into node CIDRs and recorded in kubeadm's ConfigMap. */
  readonly podSubnet?: string
}

export interface KubernetesWorker {
  readonly name: string
  readonly address: string
  readonly machine: IsolatedMachine
}

const pki = '/etc/kubernetes/pki'
const kubeconfig = '/srv/.kube/config'
/**
 * Sysctls that are not namespaced. The test mounts a copy over each of their files, so that kubelet's writes do not
 * affect the real machine.
 */
const globalSysctls =
  'vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}}'

export class KubernetesCluster {
  readonly lab: Lab
  /** The nodes that are switched on. */
  readonly workers: KubernetesWorker[] = []
  /** The machine that runs the control plane and kubectl. It is not a node, so it also serves as an external client. */
  controlPlane!: IsolatedMachine
  readonly #options: KubernetesClusterOptions
  #imageArchive = ''

  constructor(name: string, options: KubernetesClusterOptions) {
    this.lab = new Lab({ name: `starling-${name}` })
    this.#options = options
  }

  /** Starts the lab and the control plane. `builds` maps image tags to the starling checkouts to build them from. */
  async up(builds: Readonly<Record<string, string>>): Promise<void> {
    const { lab } = this
    await lab.up()
    for (const lan of [1, 2]) await lab.addLan(lan)
    const host = await lab.addHost('control')
    const address = await lab.moveToLan(host, 1)
    this.controlPlane = await IsolatedMachine.bootOn(host)
    this.#imageArchive = await saveImages(lab, builds)
    await this.#startControlPlane(address)
  }

  async down(): Promise<void> {
    for (const worker of [...this.workers]) await this.powerOff(worker)
    await this.controlPlane?.powerOff()
    await this.lab.down()
  }

  /** Adds a worker node. `setupScript` holds shell commands to run on it before its services start. */
  async addWorker(name: string, lan: 1 | 2, setupScript = ''): Promise<KubernetesWorker> {
    const host = await this.lab.addHost(name.slice(0, 2))
    const address = await this.lab.moveToLan(host, lan)
    const machine = await IsolatedMachine.bootOn(host)
    const worker = { name, address, machine }
    this.workers.push(worker)
    const cri = `sandbox_image = "${pauseImage}"\nrestrict_oom_score_adj = true\ncni.bin_dir = "/opt/cni/bin"`
    await machine.write(
      '/etc/containerd/config.toml',
      `version = 2\n[plugins."io.containerd.grpc.v1.cri"]\n${cri}\n`,
    )
    await this.#boot(worker, setupScript)
    return worker
  }

  /** Reboots a node. kubelet then restarts the Pods without waiting for the agent. */
  async reboot(worker: KubernetesWorker): Promise<void> {
    await worker.machine.reboot()
    await this.#boot(worker)
  }

  async #boot({ name, address, machine }: KubernetesWorker, setupScript = ''): Promise<void> {
    await machine.sh(`
      install -D '${this.controlPlane.outerPathOf(kubeconfig)}' ${kubeconfig}
      mkdir -p /opt/cni/bin /etc/cni/net.d /run/sysctls
      sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.bridge.bridge-nf-call-ip{,6}tables=1
      for name in ${globalSysctls}; do
        copy=$(mktemp -p /run/sysctls); cat /proc/sys/$name > $copy; mount --bind $copy /proc/sys/$name
      done
      for root in $(findmnt -nl -t cgroup,cgroup2 -o TARGET); do mkdir -p $root${machine.controlGroup}; done
      ${setupScript}`)
    await machine.startDaemon('containerd', 'containerd')
    await eventually(machine, `ctr -n k8s.io images import '${this.#imageArchive}'`)
    const { proxyMode, podSubnet } = this.#options
    const commonFlags = `--kubeconfig=${kubeconfig} --hostname-override=${name} --oom-score-adj=0`
    const kubelet = [
      `--node-ip=${address} --cgroup-root=${machine.controlGroup} --volume-plugin-dir=/var/lib/volumes`,
      '--fail-swap-on=false --eviction-hard= --image-gc-high-threshold=100 --node-status-update-frequency=2s',
      // Set the hostname label explicitly. Its default, the node name, may exceed the length limit for label values.
      `--node-labels=kubernetes.io/hostname=${machine.host.name}`,
    ]
    await machine.startDaemon('kubelet', `kubelet ${commonFlags} ${kubelet.join(' ')}`)
    await eventually(this.controlPlane, `kubectl get node ${name}`)
    const cidr = podSubnet ? `--cluster-cidr=${podSubnet}` : ''
    const proxy = `--proxy-mode=${proxyMode} ${cidr} --conntrack-max-per-core=0`
    await machine.startDaemon('proxy', `kube-proxy ${commonFlags} ${proxy}`)
  }

  async powerOff(worker: KubernetesWorker): Promise<void> {
    this.workers.splice(this.workers.indexOf(worker), 1)
    await worker.machine.host.disconnect()
    await worker.machine.powerOff()
  }

  kubectl(args: string): Promise<string> {
    return this.controlPlane.sh(`kubectl ${args}`)
  }

  async node({ name }: KubernetesWorker): Promise<Node> {
    return JSON.parse(await this.kubectl(`get node ${name} -o json`))
  }

  async pods(filter: string): Promise<Pod[]> {
    return JSON.parse(await this.kubectl(`get pods ${filter} -o json`)).items
  }

  async startApiServer(): Promise<void> {
    const flags = [
      '--etcd-servers=http://127.0.0.1:2379 --service-cluster-ip-range=10.96.0.0/12 --authorization-mode=RBAC',
      `--client-ca-file=${pki}/ca.crt --tls-cert-file=${pki}/apiserver.crt --tls-private-key-file=${pki}/apiserver.key`,
      `--service-account-issuer=lab --service-account-key-file=${pki}/sa.pub`,
      `--service-account-signing-key-file=${pki}/sa.key --kubelet-preferred-address-types=InternalIP`,
    ]
    await this.controlPlane.startDaemon('api', `kube-apiserver ${flags.join(' ')}`)
    await eventually(this.controlPlane, 'kubectl get --raw /readyz')
  }

  /**
   * Starts the control plane. kubeadm creates only the certificates, kubeconfig and ConfigMap, because its other phases
   * need a registry.
   */
  async #startControlPlane(address: string): Promise<void> {
    const { controlPlane } = this
    const { podSubnet } = this.#options
    const apiVersion = 'kubeadm.k8s.io/v1beta4'
    const kubernetesVersion = await controlPlane.sh('kubeadm version -o short')
    const serviceSubnet = podSubnet?.includes(':') ? '10.96.0.0/12,fd00:96::/112' : '10.96.0.0/12'
    const documents = [
      { apiVersion, kind: 'InitConfiguration', localAPIEndpoint: { advertiseAddress: address } },
      {
        apiVersion,
        kind: 'ClusterConfiguration',
        kubernetesVersion,
        networking: { podSubnet, serviceSubnet },
      },
    ]
    await controlPlane.write(
      '/srv/kubeadm.yaml',
      documents.map((each) => JSON.stringify(each)).join('\n---\n'),
    )
    const phase = (name: string) =>
      controlPlane.sh(`kubeadm init phase ${name} --config kubeadm.yaml`)
    for (const name of ['certs all', 'kubeconfig super-admin']) await phase(name)
    await controlPlane.sh(`install -D /etc/kubernetes/super-admin.conf ${kubeconfig}`)
    await controlPlane.startDaemon('etcd', 'etcd --data-dir /run/etcd')
    await this.startApiServer()
    const commonFlags = `--kubeconfig=${kubeconfig} --leader-elect=false --secure-port=0`
    const cidrs = podSubnet ? `--allocate-node-cidrs --cluster-cidr=${podSubnet}` : ''
    const files = `--root-ca-file=${pki}/ca.crt --flex-volume-plugin-dir=/var/lib/volumes`
    await controlPlane.startDaemon(
      'controllers',
      `kube-controller-manager ${commonFlags} ${files} ${cidrs}`,
    )
    await controlPlane.startDaemon('scheduler', `kube-scheduler ${commonFlags}`)
    await phase(`upload-config kubeadm --kubeconfig ${kubeconfig}`)
  }
}
