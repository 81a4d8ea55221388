/**
 * The pool of container addresses in chaos runs, which is starling's default pool. Every host rejects packets to the
 * parts of the pool that no node has claimed.
 */
export const chaosAddressPool = '172.16.0.0/12'
