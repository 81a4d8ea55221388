/** The rows of `starling status` about machines outside the cluster. A refusal is no problem: the setting asks for it. */

import { forwardingSysctls } from '../../core/text/forwarding-sysctls.ts'
import type { StatusResponse } from '../../wire/proto/starling.ts'

const familyOf = (address: string): 4 | 6 => (address.includes(':') ? 6 : 4)

export function strangersStatusRows(
  status: Pick<StatusResponse, 'strangers'>,
): (readonly [string, string])[] {
  if (!status.strangers) return []
  const { allowFrom, refused, unrouted } = status.strangers
  const [latest] = refused
  const [unroutedSender] = unrouted
  const rows: string[] = []
  if (latest) {
    const listed = [
      ...allowFrom.filter((each) => each !== 'none'),
      `${latest}/${familyOf(latest) === 4 ? 32 : 128}`,
    ]
    // The source is added twice, because a reload would discard the operator's runtime changes.
    const trust = `--zone=trusted --add-source=${latest}`
    // Without `allowFrom`, firewalld's zones decide, and a list would shut out those that they admit.
    const command =
      allowFrom.length > 0
        ? `starling set allowFrom=${listed.join()}`
        : `firewall-cmd ${trust}; firewall-cmd --permanent ${trust}`
    rows.push(
      `kept ${refused.join(', ')} from containers in the last hour -> to admit ${latest}, run on each host: ${command}`,
    )
  }
  if (unroutedSender) {
    const setting = `${forwardingSysctls[familyOf(unroutedSender)]}=1`
    rows.push(
      `did not route for ${unrouted.join(', ')} in the last hour -> if this host is their router, run: echo ${setting} >> /etc/sysctl.d/90-router.conf; starling resync`,
    )
  }
  return rows.map((row) => ['strangers', row])
}
