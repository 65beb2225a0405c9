/**
 * State machines for the coordinator's authority (rules A1 to A10 in README.md), after the primary's leases in
 * PacificA (Lin et al., 2008). The coordinator has authority while every voter has promised not to start a term. Only
 * a voter whose promise has expired may start one. All times are readings of this gateway's monotonic clock.
 *
 * Invariant: once a term is in the control store, no earlier term has authority.
 */
import { withClockDrift } from './coordinator.ts'
import { continues, type Peer, type TermPromise, type Withdrawal } from './messages.ts'

/**
 * An election in the control store starts the next whole term, and a transfer (A9) adds this fraction. Transfers
 * therefore never take the number of an election that they do not know of. A power of two keeps the sums exact.
 */
const TRANSFER_STEP = 2 ** -24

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
export function promisersOf(authority: Authority): Peer[] {
  return possibleVoters(authority).filter(({ id }) => id !== authority.self)
}

export function promisedUntilMs({ promises }: Authority, id: string): number {
  return promises.get(id)?.untilMs ?? -Infinity
}

/** Records a promise (A2). It counts from the heartbeat that it answers, so a delay can only shorten it. */
export function recordPromise(authority: Authority, from: Peer, { term, sentMs, forMs }: TermPromise): void {
  if (term !== authority.term) return
  const untilMs = Math.max(promisedUntilMs(authority, from.id), sentMs + forMs)
  const peer = { id: from.id, address: from.address }
  authority.promises.set(from.id, { ...peer, untilMs })
  // A7: a restarted voter takes its predecessor's place.
  const isReplaced = (id: string): boolean =>
    continues(from.id, id) && untilMs >= promisedUntilMs(authority, id)
  editVoters(authority, (voters) => distinct(voters.map((voter) => (isReplaced(voter.id) ? peer : voter))))
}

/** Removes a voter that has withdrawn, which needs no write (A8). */
export function recordWithdrawal(authority: Authority, from: Peer, { term }: Withdrawal): void {
  if (term === authority.term)
    editVoters(authority, (voters) => voters.filter(({ id }) => !continues(from.id, id)))
}

function editVoters(authority: Authority, edit: (voters: readonly Peer[]) => Peer[]): void {
  authority.voters = edit(authority.voters)
  authority.writing &&= edit(authority.writing)
}

/** Returns the term that follows `election` if its coordinator transfers it to `holder` (A9). */
export function transferTo(holder: Peer, { term, voters }: Election): Election {
  const others = voters.filter(({ id }) => !continues(holder.id, id))
  return { term: term + TRANSFER_STEP, holder, voters: [holder, ...others] }
}

/** Returns every gateway that may start a term, whether or not a pending write has taken effect. */
export function possibleVoters({ voters, writing = [] }: Authority): Peer[] {
  return distinct([...voters, ...writing])
}

/** Returns true if `term` is `earlier`, or has followed it by transfers alone. */
export function descendsFrom(term: number, earlier: number): boolean {
  return term >= earlier && Math.floor(term) === Math.floor(earlier)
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
  /** The last incarnation of this gateway that has withdrawn. No term starts in its place, or in that of an earlier one. */
  withdrawn: string | undefined
  /** The newest transfer that this gateway has sent or received, until the head record shows it. */
  transferred: Election | undefined
}

/** What binds the later incarnations of a gateway. It is on disk before a claim, a withdrawal or a transfer is sent. */
export interface Commitments extends Partial<Pick<Candidate, 'claim' | 'withdrawn' | 'transferred'>> {
  readonly term: number
}

/** Returns the part of a candidate's state that must survive a restart. */
export function commitmentsOf({ known, claim, withdrawn, transferred }: Candidate): Commitments {
  return { term: known.term, claim, withdrawn, transferred }
}

/** Binds a gateway that has just started to the commitments of its previous incarnation (A7). */
export function restoreCommitments(candidate: Candidate, saved: Commitments): void {
  const { term, claim, withdrawn, transferred } = saved
  Object.assign(candidate, { known: { ...candidate.known, term }, claim, withdrawn, transferred })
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
    withdrawn: undefined,
    transferred: undefined,
  }
}

/** Answers a heartbeat with a promise, unless this gateway may have started a later term (A2 and A5). */
export function givePromise(
  candidate: Candidate,
  { term, sentMs, forMs }: Omit<TermPromise, 'kind'>,
  nowMs: number,
): TermPromise | undefined {
  if (!maySupport(candidate, term)) return undefined
  learnTerm(candidate, term, nowMs)
  candidate.promisedUntilMs = Math.max(candidate.promisedUntilMs, nowMs + withClockDrift(forMs))
  return { kind: 'promise', term, sentMs, forMs }
}

function maySupport(candidate: Candidate, term: number): boolean {
  return term >= candidate.known.term && Math.floor(term) > (candidate.claim?.term ?? 0)
}

/** Gives up the right to start a term, unless this gateway may have used it (A8). */
export function withdraw(candidate: Candidate, term: number): Withdrawal | undefined {
  if (!maySupport(candidate, term)) return undefined
  candidate.withdrawn = candidate.self.id
  return { kind: 'withdrawal', term }
}

/** Learns of a transfer, and returns true if this gateway is to coordinate the new term (A9). */
export function acceptTransfer(
  candidate: Candidate,
  { term, holder, voters }: Election,
  nowMs: number,
): boolean {
  if (term === candidate.known.term || Number.isInteger(term) || !maySupport(candidate, term)) return false
  learnTerm(candidate, term, nowMs)
  candidate.transferred = { term, holder, voters }
  if (holder?.id !== candidate.self.id) return false
  candidate.withdrawn = undefined // some gateway must remain that may start a term
  return true
}

/** Returns the transfer that this gateway may write over the observed record, in place of its recipient (A10). */
export function unrecordedTransfer(
  { transferred }: Candidate,
  { term, holder }: Election,
): Election | undefined {
  return holder && transferred && transferred.term > term && descendsFrom(transferred.term, term)
    ? transferred
    : undefined
}

/** Notes that this gateway has stopped coordinating, so that it does not underestimate its own authority later. */
export function stepDown(candidate: Candidate, nowMs: number): void {
  candidate.promisedUntilMs = Math.max(candidate.promisedUntilMs, nowMs)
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
  if (term >= (candidate.transferred?.term ?? Infinity)) candidate.transferred = undefined
  learnTerm(candidate, term, nowMs)
}

function learnTerm(candidate: Candidate, term: number, nowMs: number): void {
  if (!descendsFrom(candidate.known.term, term)) candidate.known = { term, sinceMs: nowMs }
}

/**
 * Returns the time by which the authority of the observed term and of all earlier ones ends if this gateway
 * gives no more promises, or Infinity if it does not depend on this gateway (A4, A6 and A8).
 */
export function authorityEndMs(candidate: Candidate, { holder, voters }: Election, nowMs: number): number {
  if (holder === undefined || voters.length === 0) return nowMs
  // An earlier term may have had authority until the observed one began.
  const { sinceMs } = candidate.known
  const endMs = Math.max(sinceMs, candidate.promisedUntilMs)
  const remaining = voters.filter(({ id }) => !continues(candidate.withdrawn ?? '', id))
  if (includes(remaining, candidate.self.id)) return endMs
  return remaining.some((voter) => isPredecessor(candidate, voter))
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

/** Returns the peers without repetitions. */
export function distinct(peers: readonly Peer[]): Peer[] {
  return [...new Map(peers.map((peer) => [peer.id, peer])).values()]
}
