/** The APIs that running features offer to each other. Each is absent until its feature has started. */

// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be extended from another file
export interface ApisOfferedByFeatures {}
