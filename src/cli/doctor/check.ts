/** Types for the checks of `starling doctor`, and for the facts about the host that they evaluate. */

import type { HostFact } from '../../adapters/doctor/fact.ts'
import type { ForwardingChain } from '../../adapters/doctor/forwarding.ts'
import type { KernelModule, KernelModules } from '../../adapters/doctor/modules.ts'
import type { Sysctls } from '../../adapters/doctor/network.ts'
import type { RoutesOnHost } from '../../adapters/doctor/routes.ts'
import type {
  DockerFacts,
  NetworkdFacts,
  NetworkManagerFacts,
} from '../../adapters/doctor/services.ts'
import type { FsyncResult, StateDirectorySpace } from '../../adapters/doctor/state-directory.ts'
import type { IptablesVariantDump } from '../../adapters/firewall/iptables-variants.ts'
import type { TcpProbeResult } from '../../adapters/host/probe.ts'
import { parsePrefix } from '../../core/ip/prefix.ts'
import type { FirewallSurveyFindings } from '../../core/kernel/resources.ts'
import type * as api from '../../wire/proto/starling.ts'

/** The result of a check. `unknown` means that the check could not run, which is neither a pass nor a failure. */
export type CheckVerdict = 'ok' | 'warn' | 'fail' | 'unknown'

export type CheckGroup = 'host' | 'network' | 'firewall' | 'containers' | 'cluster'

export interface CheckFinding {
  /** `ok`, `warn`, `fail` or `unknown` (it could not be checked). */
  readonly verdict: CheckVerdict
  /** What was found. */
  readonly message: string
  /** How to fix the problem. Empty if there is nothing to fix. */
  readonly mend: string
}

export interface ReportLine extends CheckFinding {
  /** `host`, `network`, `firewall`, `containers` or `cluster`. */
  readonly group: CheckGroup
  /** Stable name of the check. */
  readonly code: string
}

export interface DoctorCheck<Known extends DoctorFacts = DoctorFacts> {
  readonly code: string
  /** The section of the report in which a feature's check appears. */
  readonly group?: CheckGroup
  /** For the documentation: when the check warns or fails, and why that matters. */
  readonly failureDescription: string
  /** For the documentation: general advice on fixing the problem. */
  readonly fix: string
  /** Returns an empty list if the check does not apply to this host. */
  evaluate(facts: Known): OneOrMoreFindings
}

/**
 * A feature's additions to `starling doctor`. Its checks receive the common facts, merged with the result of
 * `gatherExtraFacts`.
 */
export interface FeatureDoctorHooks {
  readonly checks?: readonly DoctorCheck[]
  gatherExtraFacts?(facts: DoctorFacts): Promise<object>
}

export interface FeatureWithModules {
  requiredModules?(setup: DoctorSettings): readonly KernelModuleRequirement[]
}

export type OneOrMoreFindings = CheckFinding | readonly CheckFinding[]

export interface DoctorFacts {
  readonly setup: DoctorSettings
  /** Undefined if no agent answers. */
  readonly agent: AgentFacts | undefined
  /** Why no agent answers. */
  readonly absence: string | undefined
  readonly ownSoftware: string
  readonly netAdmin: HostFact<boolean>
  readonly kernel: KernelModules
  /** Set if a pool needs IPv6, and the kernel lacks it. */
  readonly missingIpv6?: { readonly cause: string; readonly fix: string } | undefined
  readonly featureNeeds: readonly KernelModuleRequirement[]
  readonly state: HostFact<StateDirectorySpace>
  readonly write: FsyncResult
  /** The MTU of each interface in this network namespace, by name. */
  readonly links: ReadonlyMap<string, number>
  readonly sysctls: Sysctls
  readonly canWriteSysctls: boolean
  readonly routes: RoutesOnHost
  /** The interface that leads to other hosts. Empty if unknown. */
  readonly uplink: string
  readonly networkd: HostFact<NetworkdFacts>
  readonly networkManager: HostFact<NetworkManagerFacts>
  readonly docker: HostFact<DockerFacts>
  readonly iptables: HostFact<readonly IptablesVariantDump[]>
  readonly forwarding: HostFact<readonly ForwardingChain[]>
  /** The result of the analysis that the agent makes too. */
  readonly firewall: HostFact<FirewallSurveyFindings>
  /**
   * The address families in which this host forwards anyone's packets: starling has enabled forwarding, and no
   * firewall restricts it.
   */
  readonly unlimited: readonly (4 | 6)[]
  readonly seeds: readonly SeedFacts[]
  /**
   * The results of probing other nodes' subnets. Undefined if nothing was probed, in which case `unprobed` says why.
   */
  readonly reachability: GatewayReachability | undefined
  readonly unprobed: string | undefined
}

/** Kernel modules that a setting requires. */
export interface KernelModuleRequirement {
  readonly modules: readonly KernelModule[]
  /** A clause that says what breaks if one of the modules is missing. */
  readonly consequence: string
  /**
   * True if some hosts can do without these modules. A missing module is then reported as a warning instead of a
   * failure.
   */
  readonly isOptional?: boolean
}

export interface AgentFacts {
  readonly status: api.StatusResponse
  readonly claims: readonly api.ClaimInfo[]
  readonly routes: readonly api.RouteInfo[]
  readonly peers: readonly api.PeerInfo[]
  readonly settings: readonly api.SettingInfo[]
  /** True if the agent's socket was created in this network namespace. */
  readonly isInThisNamespace: boolean
}

export interface SeedFacts {
  readonly seed: string
  /** The IP addresses of the seed host. Empty if its name cannot be resolved. */
  readonly addresses: readonly string[]
  /** The best probe result among the seed's addresses. Undefined if no address was probed. */
  readonly answer: TcpProbeResult | undefined
}

export interface GatewayReachability {
  readonly sourceAddresses: readonly string[]
  readonly probed: readonly GatewayProbe[]
  /** The number of nodes that were not probed. By default, the doctor probes only a sample of a large cluster. */
  readonly unprobedCount: number
}

export interface GatewayProbe {
  /** Name of the node. */
  readonly name: string
  /** Address of the node's gateway. */
  readonly gateway: string
  /** How the gateway answered. */
  readonly outcome: TcpProbeResult['outcome']
  /** Duration of the probe in milliseconds. */
  readonly ms: number
}

export const okFinding = (message: string): CheckFinding => ({ verdict: 'ok', message, mend: '' })
const finding =
  (verdict: CheckVerdict) =>
  (message: string, fix: string): CheckFinding => ({ verdict, message, mend: fix })

export const warningFinding = finding('warn')
export const failureFinding = finding('fail')
export const inconclusiveFinding = finding('unknown')

/** Evaluates a fact with the given callback. If the fact could not be determined, returns an `unknown` finding. */
export function evaluateFactIfKnown<T>(
  fact: HostFact<T>,
  subject: string,
  evaluate: (value: T) => OneOrMoreFindings,
): OneOrMoreFindings {
  return fact.isKnown
    ? evaluate(fact.value)
    : inconclusiveFinding(`${subject}: ${fact.why}`, fact.fix)
}

/** The settings that the checks use. A string is empty if its setting is unset or `none`. */
export type DoctorSettings = ReturnType<typeof parseDoctorSettings>

export function parseDoctorSettings(settings: readonly api.SettingInfo[]) {
  const values = (key: string): readonly string[] =>
    settings.find((setting) => setting.key === key)?.values ?? []
  const firstValue = (key: string): string => {
    const [value = ''] = values(key)
    return value === 'none' ? '' : value
  }
  return {
    /**
     * Every setting's value by key, so that features can read their own settings. If a setting is a list, only its
     * first item is included.
     */
    valuesByKey: new Map(settings.map(({ key }) => [key, firstValue(key)])),
    pools: values('pool').flatMap((text) => parsePrefix(text) ?? []),
    bridge: firstValue('bridge'),
    interface: firstValue('interface'),
    stateDir: firstValue('stateDir'),
    port: Number(firstValue('port')),
    protocol: Number(firstValue('protocol')),
    seeds: values('seed'),
    masquerades: firstValue('masquerade') === 'true',
    opensForwarding: firstValue('openForward') === 'true',
    tunnelPort: Number(firstValue('tunnelPort')),
    /** 0 if encryption is off. */
    wireguardPort: ['', 'off'].includes(firstValue('encrypt'))
      ? 0
      : Number(firstValue('wireguardPort')),
    isTunnelEnabled: !['', 'never'].includes(firstValue('tunnel')),
  }
}
