/**
 * Majority voting over a set of members. A claim is any value that can be compared with `===`, such as a head
 * hash or a boolean. The majority is relative to all members, including those that have not voted, so later
 * votes never change a decision.
 */

export type Vote<Claim> =
  /** More than half of all members make this claim. */
  | { readonly kind: 'decided'; readonly claim: Claim }
  /** Members that have not voted yet can still produce a majority. */
  | { readonly kind: 'open' }
  /** No claim can be decided, unless a member leaves, joins or changes its claim. */
  | { readonly kind: 'tied' }

/** Determines whether more than half of `members` make the same claim. Claims of non-members are ignored. */
export function countVotes<Member, Claim>(
  members: ReadonlySet<Member>,
  claims: ReadonlyMap<Member, Claim>,
): Vote<Claim> {
  const counts = new Map<Claim, number>()
  let missing = members.size
  let most = 0

  for (const [member, claim] of claims) {
    if (!members.has(member)) continue
    const count = (counts.get(claim) ?? 0) + 1
    if (2 * count > members.size) return { kind: 'decided', claim }
    counts.set(claim, count)
    most = Math.max(most, count)
    missing--
  }

  return { kind: 2 * (most + missing) > members.size ? 'open' : 'tied' }
}

/**
 * Returns the highest value that more than half of the members have reached, or Infinity if there are no
 * members.
 */
export function reachedByMajority<Member>(
  members: readonly Member[],
  reached: (member: Member) => number,
): number {
  const descending = members.map(reached).sort((a, b) => b - a)
  return descending[members.length >> 1] ?? Number.POSITIVE_INFINITY
}
