/**
 * starling's default pool of container addresses. Every host rejects packets to the parts of it that no node has
 * claimed.
 */
export const chaosAddressPool = '172.16.0.0/12'
