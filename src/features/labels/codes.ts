/** The problem codes and messages of shared labels. */

import { defineProblem, type ReportedProblemFields, warningMessage } from '../../core/codes/code.ts'
import { formatShortList } from '../../core/text/format-list.ts'

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    labels: typeof labelMessages
  }
}

const listCommand = '`docker -H unix:///run/starling/shared/labels/docker.sock ps`'

const shortenLabels = "move long definitions from the labels into the proxy's own configuration"
const leftOutTexts = {
  'too-long': ['the shared labels exceed 8 KiB', shortenLabels],
  'no-room': ["this host's list of shared labels is full", shortenLabels],
  'no-docker': [
    "the agent cannot read Docker's API",
    'check that dockerd runs, and the setting dockerSocket',
  ],
} as const

const mistakeTexts = {
  network: [
    'reads the shared labels, but cannot reach their containers',
    "put it on starling's network, or start it with starling compose",
  ],
  mount: [
    'mounts the socket of the shared labels, and loses it when the agent restarts',
    'mount its directory, as in /run/starling/shared/labels:/var/run:ro',
  ],
  selinux: [
    'mounts the shared labels, but SELinux denies it their socket',
    "give it security_opt: [label=disable], as for Docker's own socket",
  ],
} as const

export const labelMessages = {
  'labels-left-out': defineProblem<{
    containers: readonly string[]
    why: keyof typeof leftOutTexts
  }>({
    meaning:
      "A container's shared labels exceed 8 KiB, its host's list is full, or Docker does not tell its labels. The container is left out whole, because a part of its labels could open a site that the rest protects.",
    examples: [
      { containers: ['shop-web-1'], why: 'too-long' },
      { containers: ['shop-web-1'], why: 'no-room' },
      { containers: ['172.16.8.2'], why: 'no-docker' },
    ],
    describe: ({ containers, why }) =>
      warningMessage(
        `no proxy sees the labels of ${formatShortList(containers)}, because ${leftOutTexts[why][0]}`,
        leftOutTexts[why][1],
      ),
    check: listCommand,
    fix: 'Shorten the labels, or give the agent access to Docker.',
  }),
  'labels-off-network': defineProblem<{ containers: readonly string[] }>({
    meaning:
      "A container has labels that `shareLabels` selects, but no address on starling's network. This is a note, and does not make `status` fail.",
    examples: [{ containers: ['shop-web-1'] }],
    describe: ({ containers }) => ({
      level: 'info',
      message: `the labels of ${formatShortList(containers)} are not shared, because only containers on starling's network are`,
      fix: "start it with starling compose, or put it or the owner of its network on starling's network",
    }),
    check: '`docker inspect CONTAINER`',
  }),
  'labels-from-image': defineProblem<{ containers: readonly string[]; labels: readonly string[] }>({
    meaning:
      "Only the operator grants access, and the agent cannot tell who set a label: the image has the same value, or Docker no longer has the image. None of the container's labels under that prefix is then shared.",
    examples: [{ containers: ['shop-web-1'], labels: ['traefik.enable'] }],
    describe: ({ containers, labels }) =>
      warningMessage(
        `no proxy sees ${formatShortList(containers)}, because ${formatShortList(labels)} may come from the image`,
        'remove the label from the image, or give the container another value; if Docker no longer has the image, create the container again',
      ),
    check: "`docker image inspect --format '{{.Config.Labels}}' IMAGE`",
  }),
  'labels-reader-refused': defineProblem<{ containers: readonly string[]; reader: string }>({
    meaning:
      'A proxy or Prometheus reads the labels of a container whose isolation shuts it out, so its requests time out. The hosts of both report this.',
    examples: [{ containers: ['shop-web-1'], reader: 'edge-traefik-1' }],
    describe: ({ containers, reader }) =>
      warningMessage(
        `${reader} reads the labels of ${formatShortList(containers)}, but isolation shuts it out`,
        `give them a common network under starling compose, or add the label starling.allow=${reader} to ${formatShortList(containers)}`,
      ),
    check: '`starling explain PROXY CONTAINER`',
  }),
  'labels-withheld': defineProblem<Record<'containers' | 'keys' | 'prefixes', readonly string[]>>({
    meaning:
      "A container has a label that is not shared, and that the `constraints` of this host's Traefik name, or may name. Traefik might refuse the container on Docker's socket, so it gets no route.",
    examples: [
      { containers: ['wiki-web-1'], keys: ['zone'], prefixes: ['traefik'] },
      { containers: ['wiki-web-1'], keys: ['*'], prefixes: ['traefik'] },
    ],
    describe: ({ containers, keys, prefixes }) =>
      keys.includes('*')
        ? warningMessage(
            `Traefik gets no route to ${formatShortList(containers)}, which has labels that are not shared, because the agent cannot read Traefik's constraints`,
            'run Traefik in Docker, with its settings in flags, variables or its usual file; or share all labels of those containers',
          )
        : warningMessage(
            `Traefik gets no route to ${formatShortList(containers)}, because it needs the label ${formatShortList(keys)}, which is not shared`,
            `on each host, run starling set shareLabels=${[...new Set([...prefixes, ...keys])].join()}`,
          ),
    check: '`docker inspect CONTAINER`',
    fix: "Add the label's key to `shareLabels` on each host, or run Traefik where the agent can read its settings.",
  }),
  'labels-reader-wrong': defineProblem<{ container: string; mistake: keyof typeof mistakeTexts }>({
    meaning:
      "A container that reads the shared labels is not on starling's network, mounts the socket in place of its directory, or is confined by SELinux.",
    examples: (['network', 'mount', 'selinux'] as const).map((mistake) => ({
      container: 'edge-traefik-1',
      mistake,
    })),
    describe: ({ container, mistake }) =>
      warningMessage(`${container} ${mistakeTexts[mistake][0]}`, mistakeTexts[mistake][1]),
    check: '`docker inspect CONTAINER`',
    fix: 'Set it up as [the guide](../guides/proxies.md#by-labels) says.',
  }),
  'labels-socket-full': defineProblem<ReportedProblemFields>({
    meaning:
      'The socket of the shared labels has refused a client within the last minute, because it has too many.',
    examples: [{ subject: '/run/starling/shared/labels/docker.sock', reason: '256' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `${subject} has ${reason} clients, and refuses further ones`,
        'stop the container that leaves its connections open',
      ),
    check: '`docker ps --filter volume=/run/starling/shared/labels`',
  }),
  'labels-socket-failed': defineProblem<ReportedProblemFields>({
    meaning: 'The agent cannot create the socket that lists the shared labels.',
    examples: [{ subject: '/run/starling/shared/labels/docker.sock', reason: 'EROFS' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `no proxy can read the shared labels at ${subject}: ${reason}`,
        'make its directory writable; the agent tries again every 30 s',
      ),
    check: '`ls -lR /run/starling/shared`',
  }),
}
