/** The failure codes and messages of the podman feature. */

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    podman: typeof podmanMessages
  }
}

export const podmanMessages = {
  'no-podman': {
    meaning: 'The command podman is not in the PATH.',
    fix: 'Install podman, or print the command and run it on the host: --print.',
  },
  'podman-refused': {
    meaning: 'The command podman failed, cannot use the plugin, or still needs it.',
    fix: 'The message says why.',
  },
}
