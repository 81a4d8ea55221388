/**
 * starling's default pool of container addresses. Every host rejects packets to a pool address unless a node has
 * claimed its subnet.
 */
export const chaosAddressPool = '172.16.0.0/12'
