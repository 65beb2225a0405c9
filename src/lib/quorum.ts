/**
 * Counts votes. It stands between a set of members and a decision of more than half of them. A claim is any value that can be compared
 * with `===`: the hash of a head, a yes or a no. Every member counts, also one that has said nothing yet, so a decision never changes when
 * further members speak.
 */

export type Vote<Claim> =
  /** More than half of all members make this claim. */
  | { readonly kind: 'decided'; readonly claim: Claim }
  /** Some claim can still be decided by members that have said nothing yet. */
  | { readonly kind: 'open' }
  /** No claim can be decided, unless a member leaves, joins or changes its claim. */
  | { readonly kind: 'tied' }

/** Claims of others than `members` are ignored. */
export function countVotes<Member, Claim>(
  members: ReadonlySet<Member>,
  claims: ReadonlyMap<Member, Claim>,
): Vote<Claim> {
  const counts = new Map<Claim, number>()
  let silent = members.size
  let most = 0
  for (const [member, claim] of claims) {
    if (!members.has(member)) continue
    const count = (counts.get(claim) ?? 0) + 1
    if (2 * count > members.size) return { kind: 'decided', claim }
    counts.set(claim, count)
    most = Math.max(most, count)
    silent--
  }
  return { kind: 2 * (most + silent) > members.size ? 'open' : 'tied' }
}

/** The highest value that more than half of the members have reached. No members set no bound: Infinity. */
export function reachedByMajority<Member>(
  members: readonly Member[],
  reached: (member: Member) => number,
): number {
  const descending = members.map(reached).sort((a, b) => b - a)
  return descending[members.length >> 1] ?? Number.POSITIVE_INFINITY
}
