/**
 * State machines for the coordinator's authority (rules A1 to A6 in README.md), after the primary's leases in
 * PacificA (Lin et al., 2008). The coordinator has authority while every voter has promised not to start a term. Only
 * a voter whose promise has expired may start one. All times are readings of this gateway's monotonic clock.
 *
 * Invariant: once a term is in the control store, no earlier term has authority.
 */
import { withClockDrift } from './coordinator.ts'
import type { Peer, TermPromise } from './messages.ts'

/** The part of the head record that decides who has authority. */
export interface Election {
  readonly term: number
  /** The coordinator. Absent after it has resigned. */
  readonly holder?: Peer | undefined
  /** The gateways that may start the next term. Empty if they are unknown, and then any gateway may. */
  readonly voters: readonly Peer[]
}

/** The coordinator's side, for one term. */
export interface Authority {
  readonly self: string
  readonly term: number
  voters: readonly Peer[]
  /** The voters of a write that may or may not have taken effect. */
  writing: readonly Peer[] | undefined
  /** When the newest promise of each gateway expires. */
  readonly promises: Map<string, Peer & { readonly untilMs: number }>
}

/** Creates the state of a term that was just written. It has no promises yet. */
export function createAuthority(self: string, { term, voters }: Election): Authority {
  return { self, term, voters, writing: undefined, promises: new Map() }
}

/** Returns the time before which no later term can start (A1). */
export function authorityUntilMs(authority: Authority): number {
  return Math.min(...promisersOf(authority).map(({ id }) => promisedUntilMs(authority, id)))
}

/** Returns the gateways whose promises the coordinator needs, whether or not a pending write has taken effect. */
export function promisersOf({ self, voters, writing = [] }: Authority): Peer[] {
  const added = writing.filter((one) => !includes(voters, one.id))
  return [...voters, ...added].filter(({ id }) => id !== self)
}

export function promisedUntilMs({ promises }: Authority, id: string): number {
  return promises.get(id)?.untilMs ?? -Infinity
}

/** Records a promise (A2). It counts from the heartbeat that it answers, so a delay can only shorten it. */
export function recordPromise(authority: Authority, from: Peer, { term, sentMs, forMs }: TermPromise): void {
  if (term !== authority.term) return
  const untilMs = Math.max(promisedUntilMs(authority, from.id), sentMs + forMs)
  authority.promises.set(from.id, { id: from.id, address: from.address, untilMs })
}

/**
 * Prepares a write that removes the given voters, and adds the other gateways whose promise is valid (A3). Does nothing
 * while another write is pending.
 */
export function changeVoters(authority: Authority, removed: readonly string[], nowMs: number): void {
  const { voters, promises } = authority
  const added = [...promises.values()].filter(({ id, untilMs }) => nowMs < untilMs && !includes(voters, id))
  const next = [...voters, ...added].filter(({ id }) => !removed.includes(id))
  if (next.length === voters.length && next.every(({ id }) => includes(voters, id))) return
  authority.writing ??= next.map(({ id, address }) => ({ id, address }))
}

/** Applies the pending write, after the control store has confirmed it. */
export function confirmVoters(authority: Authority): void {
  authority.voters = authority.writing ?? authority.voters
  authority.writing = undefined
}

/** The side of a gateway that gives promises, and may start a term. */
export interface Candidate {
  readonly self: Peer
  /** The promises of this gateway's earlier incarnations have expired by this time. */
  readonly forgottenUntilMs: number
  promisedUntilMs: number
  /** The newest term that is known to exist, and since when. */
  known: { readonly term: number; readonly sinceMs: number }
  /** A write of the term after this one, on this revision of the head record, may still take effect or has. */
  claim: { readonly term: number; readonly revision: number } | undefined
  /** The voters when this gateway was last one of them. They ran beside it, so none is its predecessor. */
  contemporaries: readonly Peer[]
  /** The last coordinator that has reacted to this gateway, and so is not its predecessor either. */
  liveCoordinator: string | undefined
}

/**
 * Creates the state of a gateway that has just started.
 *
 * @param promiseMsMax the longest promise that any gateway gives
 */
export function createCandidate(self: Peer, promiseMsMax: number, nowMs: number): Candidate {
  return {
    self,
    forgottenUntilMs: nowMs + withClockDrift(promiseMsMax),
    promisedUntilMs: -Infinity,
    known: { term: 0, sinceMs: nowMs },
    claim: undefined,
    contemporaries: [],
    liveCoordinator: undefined,
  }
}

/** Answers a heartbeat with a promise, unless this gateway may have started a later term (A2 and A5). */
export function givePromise(
  candidate: Candidate,
  { term, sentMs, forMs }: Omit<TermPromise, 'kind'>,
  nowMs: number,
): TermPromise | undefined {
  if (term < candidate.known.term || term <= (candidate.claim?.term ?? 0)) return undefined
  learnTerm(candidate, term, nowMs)
  candidate.promisedUntilMs = Math.max(candidate.promisedUntilMs, nowMs + withClockDrift(forMs))
  return { kind: 'promise', term, sentMs, forMs }
}

/** Applies a read of the head record that was sent after this gateway's last write. */
export function observeElection(
  candidate: Candidate,
  { term, voters, revision }: Election & { readonly revision: number },
  nowMs: number,
): void {
  // At another revision the write can no longer take effect. If it has, the record shows a later term.
  if (candidate.claim?.revision !== revision) candidate.claim = undefined
  if (includes(voters, candidate.self.id)) candidate.contemporaries = voters
  learnTerm(candidate, term, nowMs)
}

function learnTerm(candidate: Candidate, term: number, nowMs: number): void {
  if (term !== candidate.known.term) candidate.known = { term, sinceMs: nowMs }
}

/**
 * Returns the time by which the authority of the observed term and of all earlier ones ends if this gateway
 * gives no more promises, or Infinity if it does not depend on this gateway (A4 and A6).
 */
export function authorityEndMs(candidate: Candidate, { holder, voters }: Election, nowMs: number): number {
  if (holder === undefined || voters.length === 0) return nowMs
  // An earlier term may have had authority until the observed one began.
  const { sinceMs } = candidate.known
  if (isPredecessor(candidate, holder)) return sinceMs
  const endMs = Math.max(sinceMs, candidate.promisedUntilMs)
  if (includes(voters, candidate.self.id)) return endMs
  return voters.some((voter) => isPredecessor(candidate, voter))
    ? Math.max(endMs, candidate.forgottenUntilMs)
    : Infinity
}

/**
 * Decides whether this gateway may write the next term over the observed record, and if so stops its promises (A5).
 *
 * @returns when the authority of all earlier terms ended, or undefined if it may not have ended yet
 */
export function claimTerm(
  candidate: Candidate,
  observed: Election & { readonly revision: number },
  nowMs: number,
): number | undefined {
  const endedMs = authorityEndMs(candidate, observed, nowMs)
  if (nowMs < endedMs) return undefined
  candidate.claim = { term: observed.term, revision: observed.revision }
  return endedMs
}

/** Returns true for an earlier incarnation of this gateway: no two running gateways share a name or an address. */
function isPredecessor({ self, contemporaries, liveCoordinator }: Candidate, { id, address }: Peer): boolean {
  const isSame = nameOf(id) === nameOf(self.id) || address === self.address
  return isSame && id !== self.id && id !== liveCoordinator && !includes(contemporaries, id)
}

/** Returns a gateway's `--id`, without the suffix that distinguishes its incarnations. */
export function nameOf(id: string): string {
  return id.slice(0, id.lastIndexOf('/'))
}

export function includes(peers: readonly Peer[], id: string): boolean {
  return peers.some((peer) => peer.id === id)
}
