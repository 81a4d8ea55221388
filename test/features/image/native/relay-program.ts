/** Compiles the relay. */

import { compileCProgram } from '../../../../simulations/lab/compiler.ts'

export const relayProgram: string = compileCProgram(
  ...['starling-relay.c', 'forwarding-hold.c', 'forwarding-hold.h'].map(
    (name) => new URL(`../../../../native/${name}`, import.meta.url),
  ),
)
