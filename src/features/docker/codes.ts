/** The problem codes and messages of the Docker feature. */

import { clusterNameserverByFamily } from '../../core/addresses/dns-names.ts'
import {
  defineProblem,
  errorMessage,
  type ReportedProblemFields,
  warningMessage,
} from '../../core/codes/code.ts'
import { formatShortList } from '../../core/text/format-list.ts'

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    docker: typeof dockerMessages
  }
}

export const dockerMessages = {
  /** `reason` holds the names of the containers that Docker could not restart, separated by spaces. */
  'docker-containers-down': defineProblem<ReportedProblemFields>({
    meaning:
      'Docker could not restart these containers, because the agent was not there to give them addresses. Docker does not try again.',
    examples: [{ subject: 'Docker', reason: 'shop-db-1 shop-web-1' }],
    describe: ({ subject, reason }) =>
      errorMessage(
        `${subject} gave up on ${formatShortList(reason.split(' '))} while the agent was down`,
        `docker start ${reason}`,
      ),
    check: "`docker inspect --format '{{.State.Error}}' NAME`",
    fix: 'Run the `docker start` command in the message, or remove the containers that you no longer need.',
  }),
  /**
   * `subject` is the network's name. `reason` is the word `removed` if the network is gone, and otherwise lists the
   * network's outdated subnets.
   */
  'docker-network-missing': defineProblem<ReportedProblemFields>({
    meaning:
      "Docker no longer has a network with this host's subnet, so its containers cannot start. `docker system prune` removes the network while no container uses it.",
    examples: [
      { subject: 'starling', reason: 'removed' },
      { subject: 'starling', reason: '172.16.4.0/22' },
    ],
    describe: ({ subject, reason }) =>
      reason === 'removed'
        ? errorMessage(
            `Docker's network ${subject} was removed`,
            `starling docker network ${subject}`,
          )
        : errorMessage(
            `Docker's network ${subject} has ${reason}, which is no longer this host's subnet`,
            `docker network rm ${subject} && starling docker network ${subject}`,
          ),
    check: '`docker network ls`',
    fix: 'Run `starling docker network NAME`. If the network has an old subnet, first remove it and its containers. If Docker needs no network any more, remove the setting `dockerPlugin`.',
  }),
  /**
   * In this problem, `subject` is the path of Docker's daemon.json, and `reason` names the DNS options in that file.
   */
  'docker-dns-global': defineProblem<ReportedProblemFields>({
    meaning:
      "Docker gives the agent's resolver to all containers, also to those that do not use starling. They may reach a stranger's container by name, and lose all names when starling goes.",
    examples: [{ subject: '/etc/docker/daemon.json', reason: '"dns", "dns-search", "dns-opts"' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `${subject} makes all of Docker's containers depend on starling's resolver`,
        `remove ${reason} from it and restart Docker; give --dns ${clusterNameserverByFamily[4].text} to the containers that need names`,
      ),
    check: '`cat /etc/docker/daemon.json`',
    fix: 'For Compose, see [docker.md](../guides/docker.md#compose-across-hosts).',
  }),
  'docker-names-missing': defineProblem<ReportedProblemFields>({
    meaning:
      "The agent cannot reach Docker's API, which tells the names of its containers. They have addresses, but other hosts cannot look them up.",
    examples: [
      {
        subject: 'Docker',
        reason: 'cannot talk to Docker at /run/docker.sock: connect ENOENT',
      },
    ],
    describe: ({ subject, reason }) =>
      warningMessage(
        `new containers of ${subject} have no names: ${reason}`,
        "set dockerSocket to Docker's socket, and mount it if the agent runs in a container",
      ),
    check: '`starling config`; `starling ip list`',
    fix: 'See [names.md](../reference/names.md#docker). With `dockerSocket: none` the agent does not ask.',
  }),
  /** `reason`: the names of the containers, separated by spaces. */
  'label-on-shared-network': defineProblem<ReportedProblemFields>({
    meaning:
      "A container that uses another one's network, as with `network_mode: service:NAME`, has a label of starling. Both have one address, for which only its `starling.allow` and the labels of the network's owner count.",
    examples: [{ subject: 'Docker', reason: 'shop-exporter-1' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `starling ignores all labels but starling.allow on ${formatShortList(reason.split(' '))}, which ${subject} runs in the network of another container`,
        'move the labels to the container that owns the network, and create both again',
      ),
    check: "`docker inspect --format '{{.HostConfig.NetworkMode}}' NAME`",
  }),
  'bridge-in-use': {
    meaning: "Another Docker network already has this host's bridge or subnet.",
    fix: 'Use that network, or remove it first.',
  },
  'docker-refused': {
    meaning: 'Docker refused.',
    fix: 'The message says why.',
  },
  'docker-unreachable': {
    meaning: 'Docker does not answer on its socket.',
    fix: 'Start Docker, or name its socket: --docker-host.',
  },
  'no-ipv4': {
    meaning: 'This host has no IPv4 subnet, and this Docker needs one.',
    fix: 'Use Docker 28 or later, or give all agents an IPv4 --pool.',
  },
}
