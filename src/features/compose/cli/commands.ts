/** Describes `starling compose` for the help and for completion. */

import type { CommandRegistrationContext } from '../../../cli/command-runner.ts'

export function addCommands({ program }: CommandRegistrationContext): void {
  program
    .command('compose')
    .description("Run docker compose, with the project's networks across hosts.")
    .argument(
      '[arguments...]',
      'those of docker compose, or: forget [SERVICE...]; after --cluster also: move SERVICE... HOST, drain HOST',
    )
    .allowUnknownOption()
    .helpGroup('Containers:')
}

export const examples = `
compose
  # Run the whole file, each service on its host:
  starling compose --cluster up -d
  # Run db on this host. Services on other hosts find it by name:
  starling compose up -d db
  # Print the resulting file for web, for tools such as Portainer:
  starling compose config web
`
