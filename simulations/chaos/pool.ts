/** The default pool. Every host rejects packets to its unclaimed parts. */
export const chaosPool = '172.16.0.0/12'
