/**
 * Majority vote on which head belongs to a feed position. All replicas and masters run fork choice on the
 * same feed, so they should report (claim) the same head for each position. A member that claims another head
 * reads another feed, has different options, or is faulty. In this file a group is one member process, whose
 * threads share a store; it is unrelated to a gateway group.
 *
 * The *voters* are the replicas named in the input of each count. A position is decided by more than half
 * of them, or by fewer if a master confirms their claim. Every voter counts towards the total, even before it
 * reports the position, so being first decides nothing. A single replica cannot overrule a master. A group in
 * the minority is distrusted until it has agreed with several decisions. Its vote still counts, because
 * otherwise the correct groups could never become the majority after a wrong start.
 */
import { countVotes } from '#base/lib/quorum.ts'
import { type DecidedHead, sameHead } from '#ethereum/chain/block/decided-head.ts'

/**
 * After one group reports a position, the others have this long to report it. A slower group has fallen
 * behind.
 */
export const CLAIM_TIMEOUT_MS = 1_000
/**
 * Number of consecutive decisions that a distrusted group must agree with before it receives requests again.
 */
export const AGREEMENTS_TO_REGAIN_TRUST = 8
/**
 * Number of recent claims kept per group. A slower group is compared with them when it reaches the same
 * positions.
 */
export const RETAINED_CLAIMS_MAX = 64

export type Role = 'replica' | 'master'

/** One group's report of the head at one feed position. */
interface Claim {
  readonly head: DecidedHead
  /** Identifies the head: equal heads have equal keys. */
  readonly key: string
  readonly claimedMs: number
  /** Key of the decision that this claim was last compared with. */
  judgedBy: string | undefined
}

interface Group {
  readonly role: Role
  /** Its recent claims, by feed position. */
  readonly claims: Map<number, Claim>
  /** The latest position that it has claimed. */
  newest: number
  /** True once one of its claims has matched a decision. */
  hasAgreed: boolean
  /** Number of decisions that it must still agree with before it is trusted; 0 for a trusted group. */
  agreementsNeeded: number
}

export interface Claims {
  readonly groups: Map<string, Group>
  /** Positions that were claimed since the last count. */
  readonly newlyClaimed: Set<number>
}

export type ClaimsInput =
  | {
      readonly kind: 'claim'
      readonly group: string
      readonly role: Role
      readonly head: DecidedHead
      readonly nowMs: number
    }
  | { readonly kind: 'left'; readonly group: string }
  /** Counts the votes for all positions starting at `from`. */
  | {
      readonly kind: 'count'
      readonly voters: ReadonlySet<string>
      readonly from: number
      readonly nowMs: number
    }

/** Every count emits the decided and undecided positions in ascending order. */
export type ClaimsEffect =
  /** `sinceMs` is when the first trusted voter claimed the position, or Infinity if none has. */
  | {
      readonly kind: 'decided'
      readonly position: number
      readonly sinceMs: number
      readonly head: DecidedHead
    }
  | {
      readonly kind: 'undecided'
      readonly position: number
      readonly sinceMs: number
      readonly disputed: boolean
    }
  | { readonly kind: 'distrust'; readonly group: string; readonly position: number }
  | { readonly kind: 'trust'; readonly group: string }

export function createClaims(): Claims {
  return { groups: new Map(), newlyClaimed: new Set() }
}

export function isTrusted(view: Claims, group: string): boolean {
  return (view.groups.get(group)?.agreementsNeeded ?? 0) === 0
}

/**
 * Returns true if the group is trusted, and claims this head or has passed it without claiming another. A new
 * group must first agree with a decision.
 */
export function vouchesFor(view: Claims, name: string, head: DecidedHead): boolean {
  const group = view.groups.get(name)
  if (group === undefined || group.agreementsNeeded > 0) return false

  const claim = group.claims.get(head.position)
  return claim === undefined ? group.hasAgreed : sameHead(claim.head, head)
}

/** Applies one input, in place. Only a count has effects. */
export function stepClaims(view: Claims, input: ClaimsInput): readonly ClaimsEffect[] {
  switch (input.kind) {
    case 'claim':
      recordClaim(view, input)
      return []
    case 'left':
      view.groups.delete(input.group)
      return []
    case 'count':
      return count(view, input)
  }
}

function recordClaim(
  view: Claims,
  { group: name, role, head, nowMs }: ClaimsInput & { kind: 'claim' },
): void {
  const group = view.groups.get(name) ?? {
    role,
    claims: new Map<number, Claim>(),
    newest: -1,
    hasAgreed: false,
    agreementsNeeded: 0,
  }
  view.groups.set(name, group)

  const { claims } = group
  const { position } = head
  const key = [head.head.hash, head.safe.hash, head.finalized.hash].join()
  if (claims.get(position)?.key === key) return

  claims.set(position, { head, key, claimedMs: nowMs, judgedBy: undefined })
  group.newest = Math.max(group.newest, position)
  if (claims.size > RETAINED_CLAIMS_MAX) claims.delete(Math.min(...claims.keys()))
  view.newlyClaimed.add(position)
}

/** Decides each position that may have changed, and updates which groups are trusted. */
function count(
  view: Claims,
  { voters, from, nowMs }: ClaimsInput & { kind: 'count' },
): readonly ClaimsEffect[] {
  // Collect the newly claimed positions, and all claimed positions from `from` on.
  const positions = new Set(view.newlyClaimed)
  view.newlyClaimed.clear()
  for (const { claims, newest } of view.groups.values()) {
    if (claims.has(from)) positions.add(from)

    // Skip the scan in the common case, in which the group has reported nothing after `from`.
    if (newest <= from) continue
    for (const position of claims.keys()) if (position > from) positions.add(position)
  }

  const effects: ClaimsEffect[] = []
  for (const position of [...positions].toSorted((a, b) => a - b)) {
    const tally = tallyClaims(view, position, voters)
    const key = decide(view, tally, { position, voters, nowMs })
    const decision = key === undefined ? undefined : tally.heads.get(key)
    if (decision !== undefined) judge(view, position, decision, effects)

    // Report no outcome for a position before `from`, which is counted only to update the trust in slower
    // groups, nor for one that no voter has claimed.
    if (position < from || tally.byVoter.size === 0) continue
    const { sinceMs } = tally
    if (decision !== undefined) effects.push({ kind: 'decided', position, sinceMs, head: decision.head })
    else effects.push({ kind: 'undecided', position, sinceMs, disputed: tally.heads.size > 1 })
  }
  return effects
}

/** All claims for one position. */
interface Tally {
  /** The key of each voter's claim. */
  readonly byVoter: Map<string, string>
  /** Claims of trusted masters that can confirm or contradict a voter's claim. */
  readonly byMaster: Set<string>
  /** One claim for each head. */
  readonly heads: Map<string, Claim>
  /** When the first trusted voter claimed the position. */
  sinceMs: number
}

/** Collects the claims of the voters for one position and, if there are any, those of the masters. */
function tallyClaims({ groups }: Claims, position: number, voters: ReadonlySet<string>): Tally {
  const tally: Tally = {
    byVoter: new Map(),
    byMaster: new Set(),
    heads: new Map(),
    sinceMs: Number.POSITIVE_INFINITY,
  }

  for (const [name, { role, claims, agreementsNeeded }] of groups) {
    const claim = claims.get(position)
    if (claim === undefined || role === 'master' || !voters.has(name)) continue
    tally.byVoter.set(name, claim.key)
    if (agreementsNeeded === 0) tally.sinceMs = Math.min(tally.sinceMs, claim.claimedMs)
    tally.heads.set(claim.key, claim)
  }
  if (tally.byVoter.size === 0) return tally

  for (const { role, claims, agreementsNeeded } of groups.values()) {
    const claim = claims.get(position)
    if (claim === undefined || role !== 'master') continue
    if (agreementsNeeded === 0) tally.byMaster.add(claim.key)
    if (!tally.heads.has(claim.key)) tally.heads.set(claim.key, claim)
  }
  return tally
}

/**
 * Returns the key of the head that belongs to the position, or undefined while it is undecided. The first of
 * these that exists decides: a majority of the voters, the masters' confirmation, or exactly half of the voters.
 */
function decide(
  view: Claims,
  { byVoter, byMaster }: Tally,
  at: { readonly position: number; readonly voters: ReadonlySet<string>; readonly nowMs: number },
): string | undefined {
  const { position, voters, nowMs } = at

  // The votes need a master's confirmation if a master has claimed this position too, or if they are the vote of
  // a single replica that a master has contradicted at the last position that both have reported.
  const [firstVoter] = byVoter.keys()
  const isSingleVote = firstVoter !== undefined && byVoter.size === 1
  const needsMaster = byMaster.size > 0 || (isSingleVote && isContradicted(view, firstVoter))

  // A majority of two or more replicas decides even against the masters.
  const vote = countVotes(voters, byVoter)
  if (vote.kind === 'decided' && (!isSingleVote || !needsMaster)) return vote.claim

  // Any number of votes decides if the masters confirm exactly one of the claimed heads.
  const claimed = new Set(byVoter.values())
  const confirmed = [...claimed].filter((key) => byMaster.has(key))
  if (confirmed.length === 1) return confirmed[0]
  if (needsMaster) return undefined

  // Half of the voters decide if they agree, and the other half has really fallen behind. Otherwise, without a
  // master, one stuck replica out of two would stall the head.
  const isUnanimousHalf = claimed.size === 1 && 2 * byVoter.size === voters.size
  if (!isUnanimousHalf || !isReached(view, position)) return undefined

  const otherHalf = [...voters].filter((name) => !byVoter.has(name))
  return otherHalf.every((name) => isBehind(view, name, nowMs)) ? [...claimed][0] : undefined
}

/** Returns true if the position is plausible: a master has reached it, or no master is connected. */
function isReached({ groups }: Claims, position: number): boolean {
  const masters = [...groups.values()].filter(({ role }) => role === 'master')
  return masters.length === 0 || masters.some(({ newest }) => newest >= position)
}

/**
 * Returns true if, at the newest position that both this group and a trusted master have reported, no such
 * master confirms the group's claim. So a group cannot clear a contradiction by reporting the next position
 * first.
 */
function isContradicted({ groups }: Claims, name: string): boolean {
  const own = groups.get(name)?.claims ?? []
  const masters = [...groups.values()].filter(
    ({ role, agreementsNeeded }) => role === 'master' && agreementsNeeded === 0,
  )

  let newest = -1
  let isConfirmed = true
  for (const [position, claim] of own) {
    const masterClaims = masters.flatMap(({ claims }) => claims.get(position) ?? [])
    if (position < newest || masterClaims.length === 0) continue
    newest = position
    isConfirmed = masterClaims.some(({ key }) => key === claim.key)
  }

  return !isConfirmed
}

/**
 * Returns true if another group has claimed a later position and this group has had enough time to follow.
 */
function isBehind({ groups }: Claims, name: string, nowMs: number): boolean {
  const newest = groups.get(name)?.newest ?? -1
  for (const other of groups.values()) {
    if (other.newest <= newest) continue
    for (const [position, { claimedMs }] of other.claims)
      if (position > newest && nowMs >= claimedMs + CLAIM_TIMEOUT_MS) return true
  }
  return false
}

/** Compares each claim for the position with the decision, once, and updates which groups are trusted. */
function judge({ groups }: Claims, position: number, decision: Claim, effects: ClaimsEffect[]): void {
  const { key } = decision
  for (const [name, group] of groups) {
    const claim = group.claims.get(position)
    if (claim === undefined || claim.judgedBy === key) continue
    claim.judgedBy = key

    const wasTrusted = group.agreementsNeeded === 0
    group.hasAgreed ||= claim.key === key
    if (claim.key !== key) {
      group.agreementsNeeded = AGREEMENTS_TO_REGAIN_TRUST
      if (wasTrusted) effects.push({ kind: 'distrust', group: name, position })
    } else if (!wasTrusted) {
      group.agreementsNeeded--
      if (group.agreementsNeeded === 0) effects.push({ kind: 'trust', group: name })
    }
  }
}
