/** The problem codes and messages of `starling compose`. */

import { defineProblem, errorMessage, warningMessage } from '../../core/codes/code.ts'
import { formatShortList } from '../../core/text/format-list.ts'

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    compose: typeof composeMessages
  }
}

export const composeMessages = {
  'compose-detached': defineProblem<{ project: string; services: readonly string[] }>({
    meaning:
      'A plain `docker compose up` has recreated a service of `starling compose`. Other hosts cannot reach it.',
    examples: [{ project: 'shop', services: ['web'] }],
    describe: ({ project, services }) =>
      errorMessage(
        `docker compose has taken ${formatShortList(services)} of the project ${project} off starling's network`,
        `in the project's folder, run starling compose up -d; if that was meant, starling compose -p ${project} forget`,
      ),
    check: '`docker compose ps`, which may also show second copies of the services of other hosts',
  }),
  'compose-unprotected': defineProblem<{ projects: readonly string[] }>({
    meaning:
      'Isolation was switched off under a Compose project whose networks keep services apart.',
    examples: [{ projects: ['shop'] }],
    describe: ({ projects }) =>
      errorMessage(
        `the networks of ${formatShortList(projects)} protect nothing, because isolate is off`,
        'run starling set --unset isolate',
      ),
    check: '`starling config`',
  }),
  'compose-separate-data': defineProblem<{
    project: string
    service: string
    nodes: readonly string[]
    serving: readonly string[]
  }>({
    meaning:
      'Several hosts have a Compose service that writes to a volume or a folder, although nobody has asked for that. Usually it was started elsewhere while its host was dead. Its name leads only to the copy that replaced the others, or else to a running one.',
    examples: [{ project: 'shop', service: 'db', nodes: ['h1'], serving: ['h2'] }],
    describe: ({ project, service, nodes, serving }) =>
      errorMessage(
        `${service} of the project ${project} has separate data on ${formatShortList(nodes)}, and its name leads only to ${formatShortList(serving)}`,
        `where it does not belong, save its data, and run starling compose -p ${project} down ${service}; to use both, give it deploy.mode: global`,
      ),
    check: '`starling compose ps` on each of the hosts',
  }),
  'compose-files-differ': defineProblem<{
    project: string
    services: readonly string[]
    nodes: readonly string[]
  }>({
    meaning:
      'The Compose files of two hosts put a service on different networks, so names and isolation follow neither file.',
    examples: [{ project: 'shop', services: ['db'], nodes: ['h2'] }],
    describe: ({ project, services, nodes }) =>
      warningMessage(
        `the project ${project} gives ${formatShortList(services)} other networks here than on ${formatShortList(nodes)}`,
        'copy the same files to each host, and run starling compose up -d there',
      ),
    check: '`docker compose config` on each of the hosts',
  }),
  'compose-name-hidden': defineProblem<{
    name: string
    container: string
    projects: readonly string[]
  }>({
    meaning:
      'A container that `starling compose` did not create has a name with a dot. In older containers, programs that ask Docker at 127.0.0.11 get that container, even if it is an outside name.',
    examples: [{ name: 'example.com', container: 'mail', projects: ['shop'] }],
    describe: ({ name, container, projects }) =>
      warningMessage(
        `for programs of ${formatShortList(projects)} that ask 127.0.0.11, Docker answers ${name} with ${container}`,
        'in their folder, run starling compose up -d --force-recreate',
      ),
    check: '`nslookup NAME 127.0.0.11` in one of the containers',
  }),
  'compose-refused': {
    meaning: 'The file would not behave here as it does on one host, or this host cannot run it.',
    fix: 'The message says why.',
  },
  'compose-incomplete': {
    meaning:
      "An `up` without names has started this host's services, but the file has others that no host has. It does not take those, because their data may be on its way to another host.",
    fix: 'Name them in an `up` on the host of your choice.',
  },
  'compose-unhealthy': {
    meaning:
      'A container that `up` has started is unhealthy, or has failed. The update has stopped there.',
    fix: 'Read its log, correct the service, and run the same command again.',
  },
  'host-unreachable': {
    meaning:
      "`starling compose` needs another host, and does not reach that host's Docker through `ssh`.",
    fix: 'The message says why. If the host has gone for good, run `starling evict`.',
  },
  'dependency-not-ready': {
    meaning: 'A service in `depends_on` has failed, or has not been started.',
    fix: 'Run the command in the message on its host.',
  },
}
