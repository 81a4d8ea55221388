/** The problem codes and messages of `starling compose`. */

import { defineProblem, errorMessage } from '../../core/codes/code.ts'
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
        `the networks of ${formatShortList(projects)} protect nothing, because this host does not isolate`,
        'run starling set isolate=projects on all hosts',
      ),
    check: '`starling config`',
  }),
  'compose-refused': {
    meaning: 'The file would not behave here as it does on one host, or this host cannot run it.',
    fix: 'The message says why.',
  },
  'dependency-not-ready': {
    meaning: 'A service in `depends_on` has failed, or has not been started.',
    fix: 'Run the command in the message on its host.',
  },
}
