/** Codes about the state of Docker. */

import { listed } from '../text/listed.ts'
import { error, problem, type Reported } from './code.ts'

export const dockerCodes = {
  /** `reason`: the names of the containers, separated by spaces. */
  'docker-containers-down': problem<Reported>({
    meaning:
      'Docker could not restart these containers, because the agent was not there to give them addresses. Docker does not try again.',
    examples: [{ subject: 'Docker', reason: 'shop-db-1 shop-web-1' }],
    describe: ({ subject, reason }) =>
      error(
        `${subject} gave up on ${listed(reason.split(' '))} while the agent was down`,
        `docker start ${reason}`,
      ),
    check: "`docker inspect --format '{{.State.Error}}' NAME`",
    fix: 'Remove a container that is no longer needed.',
  }),
  /** `subject`: the network's name. `reason`: `removed`, or the subnets that it has in place of the host's. */
  'docker-network-missing': problem<Reported>({
    meaning:
      "Docker no longer has a network with this host's subnet, so its containers cannot start. `docker system prune` removes the network while no container uses it.",
    examples: [
      { subject: 'starling', reason: 'removed' },
      { subject: 'starling', reason: '172.16.4.0/22' },
    ],
    describe: ({ subject, reason }) =>
      reason === 'removed'
        ? error(`Docker's network ${subject} was removed`, `starling docker network ${subject}`)
        : error(
            `Docker's network ${subject} has ${reason}, which is no longer this host's subnet`,
            `docker network rm ${subject} && starling docker network ${subject}`,
          ),
    check: '`docker network ls`',
    fix: 'Stop its containers first, and create them again afterwards. If Docker needs no network any more, remove the setting `dockerPlugin`.',
  }),
}
