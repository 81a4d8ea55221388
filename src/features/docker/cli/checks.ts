/** Checks that routed packets can reach Docker's containers. */

import {
  type DoctorCheck,
  type DoctorFacts,
  evaluateFactIfKnown,
  failureFinding,
  okFinding,
  warningFinding,
} from '../../../cli/doctor/check.ts'
import { defineFirewallChecks } from '../../../cli/doctor/firewall-checks.ts'
import {
  findRootlessDockerSocket,
  readDockerdInstanceId,
  rootlessDockerMessage,
} from '../dockerd.ts'

export interface DockerCheckFacts extends DoctorFacts {
  /** The socket of a rootless dockerd. Undefined if there is none, or if a regular dockerd is running. */
  readonly rootlessDocker: string | undefined
}

export const gatherExtraFacts = async (): Promise<Omit<DockerCheckFacts, keyof DoctorFacts>> => ({
  rootlessDocker:
    (await readDockerdInstanceId()) === '' ? await findRootlessDockerSocket() : undefined,
})

const firewallChecks = defineFirewallChecks([
  checkForDockersRule({
    code: 'docker-raw',
    failureDescription:
      'Docker 28.2 and later drops packets to containers that arrive on another interface than their bridge.',
    packets: "to containers' addresses",
    rulePattern: /^iptables -A PREROUTING /,
  }),
  checkForDockersRule({
    code: 'docker-filter',
    failureDescription: 'Docker 28 and later drops packets to ports that it does not publish.',
    packets: 'to ports that it does not publish',
    rulePattern: /^iptables -A DOCKER /,
  }),
  checkForDockersRule({
    code: 'docker-nft',
    failureDescription: 'Docker with `--firewall-backend=nftables` drops packets to containers.',
    packets: 'with nftables',
    rulePattern: /^nft /,
  }),
])

export const checks: readonly DoctorCheck<DockerCheckFacts>[] = [
  ...firewallChecks,
  {
    code: 'docker-rootless',
    group: 'containers',
    failureDescription:
      "The only Docker that runs is rootless, so its containers are outside the host's network.",
    fix: 'Use a Docker that runs as root.',
    evaluate: ({ rootlessDocker }) =>
      rootlessDocker
        ? warningFinding(
            `${rootlessDockerMessage.cause} (${rootlessDocker})`,
            rootlessDockerMessage.fix,
          )
        : [],
  },
]

function checkForDockersRule({
  packets,
  rulePattern,
  ...check
}: Pick<DoctorCheck, 'code' | 'failureDescription'> & {
  readonly packets: string
  readonly rulePattern: RegExp
}): DoctorCheck {
  return {
    ...check,
    fix: 'Switch `openForward` on. The agent then lets the packets pass, and the containers keep running.',
    evaluate: ({ firewall, setup }) =>
      evaluateFactIfKnown(firewall, "Docker's rules", ({ dockerRules }) => {
        const rule = dockerRules.find((each) => rulePattern.test(each))
        if (!rule) return okFinding(`Docker drops no packets ${packets}`)
        return failureFinding(
          `Docker drops packets ${packets} (${rule})`,
          setup.opensForwarding
            ? 'start the agent, or see starling status'
            : 'starling set openForward=true',
        )
      }),
  }
}
