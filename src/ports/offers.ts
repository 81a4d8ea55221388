/** The APIs that running features offer to each other. Each is absent until its feature has started. */

export interface ApisOfferedByFeatures {
  /** Resolves with false only if the container runtime is known not to load br_netfilter when it starts. */
  mayLoadBridgeNetfilter?: () => Promise<boolean>
}
