/** Recognizes firewalld in the host's rules. */

export const firewalldTableName = 'firewalld'

/** The chains of the policies that let any machine reach the bridge. */
export const policiesThatAdmitAnybody: readonly string[] = ['docker-forwarding'].map(
  (policy) => `filter_FWD_policy_${policy}`,
)
