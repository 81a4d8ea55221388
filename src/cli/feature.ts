/** The hooks through which a feature extends the command line. */

import type { Command } from 'commander'
import type { FeatureWithNftTables } from '../adapters/firewall/own-tables.ts'
import type { RunFiles } from '../adapters/host/run-files.ts'
import type { ApiClient } from '../api/client.ts'
import type { FeatureProtoDefinition } from '../api/service.ts'
import type { Config } from '../config/derived.ts'
import type { SettingFields } from '../config/field.ts'
import type { FeatureWithFirewallNeeds } from '../config/firewall-needs.ts'
import type { FeatureSettings } from '../config/schema.ts'
import type { FailureCode } from '../core/vocabulary/note.ts'
import type { FeatureMessageCodes } from '../messages/catalogue.ts'
import type { ExplainNodeResponse, StatusResponse } from '../wire/proto/starling.ts'
import type { FeatureDoctorHooks, FeatureWithModules } from './doctor/check.ts'
import type { ContainerRuntime } from './runtime.ts'
import type { Service } from './service.ts'
import type { StepReporter } from './step-reporter.ts'

export interface CliFeature<FeatureFields extends SettingFields = Record<never, never>>
  extends FeatureSettings<FeatureFields>,
    FeatureMessageCodes,
    FeatureWithModules,
    FeatureWithFirewallNeeds,
    FeatureWithNftTables {
  api?(): Promise<{ readonly protoDefinition: FeatureProtoDefinition }>
  commands?(): Promise<FeatureCommands>
  /** A command that hands its arguments to another program, so that they must reach it unparsed. */
  readonly wrapper?: {
    readonly command: string
    cli(): Promise<{ run(args: readonly string[], features: CliFeatures): Promise<number> }>
  }
  /** A container runtime that `starling up` connects and `starling down` disconnects. */
  runtime?(): Promise<{ readonly runtime: ContainerRuntime<FeatureFields> }>
  checks?(): Promise<FeatureDoctorHooks>
  installer?(): Promise<Installer>
  /** As in `DaemonFeature`. */
  runFiles?(config: Config): RunFiles
}

/** Another way to install the agent than as a service of systemd. */
export interface Installer {
  /** Runs `starling up` or `down` elsewhere, and returns its exit code. Returns undefined to let it run here. */
  launch(command: 'up' | 'down', args: readonly string[]): Promise<number | undefined>
  /** Returns undefined unless this process belongs to such an installation. */
  findService(features: CliFeatures): Promise<Service | undefined>
  /** Looks for the remains of the other kind of installation. Throws if the operator must remove them first. */
  planTakeover(): Promise<Takeover | undefined>
}

export type Takeover = (run: { readonly isFirstRun: boolean }, steps: StepReporter) => Promise<void>

export interface FeatureCommands {
  addCommands?(context: CommandRegistrationContext): void
  readonly examples?: string
  /** The feature's rows in `starling status`. Rows with an empty string are omitted. */
  statusRows?(status: StatusResponse): readonly (readonly [label: string, text: string])[]
  /**
   * Resolves a name to a virtual IP address, such as that of a service. If a container has the same name, the virtual
   * address takes precedence.
   */
  findServiceAddress?(search: NameLookupRequest): Promise<NameLookupResult | undefined>
  /**
   * Resolves a container name for `starling explain`. Returns undefined if the feature has neither a match nor an error
   * to report.
   */
  findContainer?(search: NameLookupRequest): Promise<NameLookupResult | undefined>
}

export interface CommandRegistrationContext {
  readonly program: Command
  readonly features: CliFeatures
  /** Creates a command action that loads a module, calls its export `name`, and records the result as the exit code. */
  readonly run: <Name extends string, Module extends Readonly<Record<Name, CommandHandler>>>(
    load: () => Promise<Module>,
    name: Name,
  ) => (...given: Parameters<Module[Name]>) => Promise<void>
}

type CommandHandler = (...given: never[]) => number | Promise<number>

export interface NameLookupRequest {
  readonly agent: ApiClient
  readonly status: StatusResponse
  readonly name: string
  /** Features take turns looking up a name. This is the previous feature's "not found" result, if any. */
  readonly previousMiss: NameLookupResult | undefined
}

export type NameLookupResult =
  /** The name was found. `node` is set only if the name belongs to a node rather than a container. */
  | { readonly addresses: readonly string[]; readonly node?: ExplainNodeResponse }
  | { readonly code: FailureCode; readonly message: string }

export type CliFeatures = readonly CliFeature[]

export const loadFeatureCommands = (features: CliFeatures): Promise<FeatureCommands[]> =>
  Promise.all(features.flatMap((feature) => feature.commands?.() ?? []))

export const loadFeatureProtos = (features: CliFeatures): Promise<FeatureProtoDefinition[]> =>
  Promise.all(
    features.flatMap(
      (feature) => feature.api?.().then(({ protoDefinition }) => protoDefinition) ?? [],
    ),
  )

export const loadContainerRuntimes = (features: CliFeatures): Promise<ContainerRuntime[]> =>
  Promise.all(
    features.flatMap((feature) => feature.runtime?.().then(({ runtime }) => runtime) ?? []),
  )

export const loadFeatureChecks = (features: CliFeatures): Promise<FeatureDoctorHooks[]> =>
  Promise.all(features.flatMap((feature) => feature.checks?.() ?? []))
