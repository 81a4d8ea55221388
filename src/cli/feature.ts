/** The slice of a feature that the command line needs. */

import type { Command } from 'commander'
import type { FeatureTables } from '../adapters/firewall/own-tables.ts'
import type { ApiClient } from '../api/client.ts'
import type { ProtoPart } from '../api/service.ts'
import type { Fields } from '../config/field.ts'
import type { FeatureSettings } from '../config/schema.ts'
import type { FailureCode } from '../core/note.ts'
import type { FeatureTopic } from '../messages/catalogue.ts'
import type { ExplainNodeResponse, StatusResponse } from '../wire/proto/starling.ts'
import type { FeatureChecks } from './doctor/check.ts'
import type { Runtime } from './runtime.ts'

export interface CliFeature<Own extends Fields = Record<never, never>>
  extends FeatureSettings<Own>,
    FeatureTopic,
    FeatureTables {
  api?(): Promise<{ readonly proto: ProtoPart }>
  commands?(): Promise<FeatureCommands>
  /** A container runtime that `starling up` connects and `starling down` disconnects. */
  runtime?(): Promise<{ readonly runtime: Runtime<Own> }>
  checks?(): Promise<FeatureChecks>
}

export interface FeatureCommands {
  addCommands(runner: CommandRunner): void
  readonly examples: string
  /** Its lines of `starling status`. An empty text leaves the line out. */
  statusRows?(status: StatusResponse): readonly (readonly [label: string, text: string])[]
  /** Finds an address that stands for several containers. It takes precedence over containers of the same name. */
  findTranslated?(search: Search): Promise<Named | undefined>
  /** Finds a container for `starling explain`. Returns undefined if it has nothing to add. */
  findContainer?(search: Search): Promise<Named | undefined>
}

export interface CommandRunner {
  readonly program: Command
  readonly features: Features
  /** Loads a module, calls its function `name`, and keeps the exit code. */
  readonly run: <Name extends string, Module extends Readonly<Record<Name, Perform>>>(
    load: () => Promise<Module>,
    name: Name,
  ) => (...given: Parameters<Module[Name]>) => Promise<void>
}

type Perform = (...given: never[]) => number | Promise<number>

export interface Search {
  readonly agent: ApiClient
  readonly status: StatusResponse
  readonly name: string
  /** The answer of the last feature that did not know the name. */
  readonly miss: Named | undefined
}

export type Named =
  /** `node` is absent for a container. */
  | { readonly addresses: readonly string[]; readonly node?: ExplainNodeResponse }
  | { readonly code: FailureCode; readonly message: string }

export type Features = readonly CliFeature[]

export const commandsOf = (features: Features): Promise<FeatureCommands[]> =>
  Promise.all(features.flatMap((feature) => feature.commands?.() ?? []))

export const protosOf = (features: Features): Promise<ProtoPart[]> =>
  Promise.all(features.flatMap((feature) => feature.api?.().then(({ proto }) => proto) ?? []))

export const runtimesOf = (features: Features): Promise<Runtime[]> =>
  Promise.all(
    features.flatMap((feature) => feature.runtime?.().then(({ runtime }) => runtime) ?? []),
  )

export const checksOf = (features: Features): Promise<FeatureChecks[]> =>
  Promise.all(features.flatMap((feature) => feature.checks?.() ?? []))
