/** The core's sources of randomness and time: seeded in the simulator, real in the daemon. */

/** Returns a number in [0, 1). */
export type Rng = () => number

/** Monotonic milliseconds. Only differences have a meaning. */
export type Millis = number
