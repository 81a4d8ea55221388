/** The problem codes and messages of the CNI feature. */

import { defineProblem, type ReportedProblemFields, warningMessage } from '../../core/codes/code.ts'
import { formatShortList } from '../../core/text/format-list.ts'

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    cni: typeof cniMessages
  }
}

export const cniMessages = {
  /** This problem's `subject` field is the directory in which CNI runtimes look for network configuration files. */
  'network-unwritten': defineProblem<ReportedProblemFields>({
    meaning:
      "The agent cannot write its CNI plugin or network: a directory is read-only or not mounted, the plugin `bridge` is missing, or somebody else's file has that name. A Kubernetes node stays `NotReady`.",
    examples: [
      {
        subject: '/etc/cni/net.d',
        reason: "EROFS: read-only file system, mkdir '/etc/cni/net.d': let starling write there",
      },
    ],
    describe: ({ subject, reason }) =>
      warningMessage(
        `CNI runtimes get no network from this agent in ${subject}: ${reason}`,
        'fix that; the agent tries again every 30 s',
      ),
    check: '`ls -l /etc/cni/net.d /opt/cni/bin`',
    fix: 'Mount the directories writable; with systemd, [allow them](../reference/installation.md#what-the-service-may-do). Install `containernetworking-plugins`, or set `cniBinDir`.',
  }),
  /**
   * `reason` lists the network files whose names sort before starling's file. Runtimes use the file that sorts first.
   */
  'network-preceded': defineProblem<ReportedProblemFields>({
    meaning:
      "Another file in `cniConfDir` comes before the agent's by name, so most runtimes use that. No route leads to their containers.",
    examples: [{ subject: '/etc/cni/net.d', reason: '/etc/cni/net.d/05-other.conflist' }],
    describe: ({ reason }) =>
      warningMessage(
        `CNI runtimes use another network than this agent's: ${reason} comes first, and most use only the first file`,
        'rename or remove that file, unless it is meant to come first',
      ),
    check: '`ls /etc/cni/net.d`; `crictl info` shows the network in use',
  }),
  /** `reason` holds the containers' names, separated by spaces. */
  'label-in-pod': defineProblem<ReportedProblemFields>({
    meaning:
      "A member of a podman pod, or a container with `--network container:NAME`, has a label of starling. It has no address of its own, so only its `starling.allow` and the labels of the pod or of the network's owner count.",
    examples: [{ subject: 'podman', reason: 'db exporter' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `starling ignores all labels but starling.allow on ${formatShortList(reason.split(' '))}, which ${subject} runs in the network of a pod or of another container`,
        'give the labels to podman pod create, or to the container that owns the network',
      ),
    check: "`podman inspect --format '{{.HostConfig.NetworkMode}}' NAME`",
  }),
  /** `reason` holds the containers' names, separated by spaces. */
  'podman-database-missing': defineProblem<ReportedProblemFields>({
    meaning:
      "The agent has not found these containers in podman's database, so their labels have no effect. Such a container [may not start again](../reference/podman.md#labels).",
    examples: [{ subject: 'podman', reason: 'db web' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `starling cannot read the labels of ${formatShortList(reason.split(' '))}, because it has not found the database of ${subject} that lists them`,
        "let the agent read db.sql in podman's graphroot, name that directory in /etc/containers/storage.conf, and restart the containers",
      ),
    check: "`podman info --format '{{.Store.GraphRoot}} {{.Host.DatabaseBackend}}'`",
    fix: 'See [where the agent looks](../reference/podman.md#labels).',
  }),
  'no-bridge-plugin': {
    meaning: 'No known directory has the CNI plugin bridge.',
    fix: 'Install containernetworking-plugins, or name its directory: --bin-dir.',
  },
  'no-common-version': {
    meaning: 'The plugins have no CNI version in common.',
    fix: 'Update the plugins.',
  },
  'no-plugin': {
    meaning: 'This installation has no CNI plugin for this processor.',
    fix: 'Install another package.',
  },
}
