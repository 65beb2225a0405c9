/**
 * State machines for the coordinator's *authority*, its right to issue read leases (rules A1 to A10 in
 * README.md). They follow the primary's leases in PacificA (Lin et al., 2008). All times are readings of this
 * gateway's monotonic clock.
 *
 * A *term* is one gateway's time as the coordinator. A gateway *claims* a term by a compare-and-set on the
 * group's *head record* in the control store. The coordinator has authority while every voter has *promised*
 * not to start a term, and only a voter whose promise has expired may start one.
 *
 * Two things need no control store: a coordinator may *transfer* its role to another gateway, and a voter may
 * *withdraw*, giving up its right to start a term. Each start of a gateway is a new *incarnation* with its
 * own id. An id *continues* another if it is the same, or belongs to a later incarnation that has restored
 * the other's state from disk.
 *
 * Invariant: once a term is in the control store, no earlier term has authority.
 */
import { withClockDrift } from './coordinator.ts'
import { continues, type Peer, type TermPromise, type Withdrawal } from './messages.ts'

/**
 * The amount that a transfer (A9) adds to the term. An election in the control store starts the next whole
 * term, so a transfer never takes the number of an election that it does not know of. A power of two keeps
 * the sums exact.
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

/** The coordinator's state for one term: its voters and their promises. */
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

/** Returns when a gateway's promise expires, or -Infinity if it has given none. */
export function promisedUntilMs({ promises }: Authority, id: string): number {
  return promises.get(id)?.untilMs ?? -Infinity
}

/** Records a promise (A2). It counts from the heartbeat that it answers, so a delay can only shorten it. */
export function recordPromise(authority: Authority, from: Peer, { term, sentMs, forMs }: TermPromise): void {
  if (term !== authority.term) return

  const untilMs = Math.max(promisedUntilMs(authority, from.id), sentMs + forMs)
  const peer = { id: from.id, address: from.address }
  authority.promises.set(from.id, { ...peer, untilMs })

  // A7: a voter that has restarted with its state on disk replaces its earlier incarnation among the voters,
  // once its promise lasts at least as long as that incarnation's.
  const isReplaced = (id: string): boolean =>
    continues(from.id, id) && untilMs >= promisedUntilMs(authority, id)
  editVoters(authority, (voters) => distinct(voters.map((voter) => (isReplaced(voter.id) ? peer : voter))))
}

/** Removes a voter that has withdrawn, which needs no write (A8). */
export function recordWithdrawal(authority: Authority, from: Peer, { term }: Withdrawal): void {
  if (term === authority.term)
    editVoters(authority, (voters) => voters.filter(({ id }) => !continues(from.id, id)))
}

/** Applies a change to the confirmed voters, and to those of a pending write. */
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

/** The state of a gateway that gives promises, and may start a term. */
export interface Candidate {
  readonly self: Peer
  /** The promises of this gateway's earlier incarnations have expired by this time. */
  readonly forgottenUntilMs: number
  /** This incarnation's promises have expired by this time. */
  promisedUntilMs: number
  /** The newest term that is known to exist, and since when. */
  known: { readonly term: number; readonly sinceMs: number }
  /**
   * Set once this gateway has tried to write the next term over the record with this term and revision. That
   * write has taken effect, or still may.
   */
  claim: { readonly term: number; readonly revision: number } | undefined
  /**
   * The voters when this gateway was last one of them. They ran at the same time as it, so none is its
   * earlier incarnation.
   */
  contemporaries: readonly Peer[]
  /**
   * The last coordinator that has responded to this gateway, and so is not its earlier incarnation either.
   */
  liveCoordinator: string | undefined
  /**
   * The id of this gateway's last incarnation that has withdrawn. This gateway starts no term as the
   * successor of that incarnation, or of an earlier one.
   */
  withdrawn: string | undefined
  /** The newest transfer that this gateway has sent or received, until the head record shows it. */
  transferred: Election | undefined
}

/**
 * The state that a gateway's later incarnations must respect. It is on disk before a claim, a withdrawal or a
 * transfer is sent.
 */
export interface Commitments extends Partial<Pick<Candidate, 'claim' | 'withdrawn' | 'transferred'>> {
  readonly term: number
}

/** Returns the part of a candidate's state that must survive a restart. */
export function commitmentsOf({ known, claim, withdrawn, transferred }: Candidate): Commitments {
  return { term: known.term, claim, withdrawn, transferred }
}

/** Restores the commitments of the previous incarnation in a gateway that has just started (A7). */
export function restoreCommitments(candidate: Candidate, saved: Commitments): void {
  const { term, claim, withdrawn, transferred } = saved
  candidate.known = { ...candidate.known, term }
  candidate.claim = claim
  candidate.withdrawn = withdrawn
  candidate.transferred = transferred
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

/** A5: returns false if this gateway knows a later term than `term`, or may have started one. */
function maySupport(candidate: Candidate, term: number): boolean {
  if (term < candidate.known.term) return false

  // A claim over term 7 may have started term 8, which is later than 7 and all its transfers (7 plus a fraction).
  const electedTerm = Math.floor(term)
  return electedTerm > (candidate.claim?.term ?? 0)
}

/**
 * Gives up the right to start a term, and returns the message to send (A8). Returns undefined if this gateway
 * may already have started one.
 */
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
  // Elections start whole terms, and only transfers add a fraction.
  const isNewTransfer = term !== candidate.known.term && !Number.isInteger(term)
  if (!isNewTransfer || !maySupport(candidate, term)) return false

  learnTerm(candidate, term, nowMs)
  candidate.transferred = { term, holder, voters }
  if (holder?.id !== candidate.self.id) return false

  // The recipient is a voter again, because some gateway must remain that may start a term.
  candidate.withdrawn = undefined
  return true
}

/**
 * Returns the transfer that this gateway has sent or received, if the observed head record still shows an
 * earlier term of the same election and its coordinator has not resigned. The recipient normally writes a
 * transfer to the record, but may never have received it, so this gateway may do so in its place (A10).
 */
export function unrecordedTransfer(
  { transferred }: Candidate,
  { term, holder }: Election,
): Election | undefined {
  if (holder === undefined || transferred === undefined) return undefined

  const isUnrecorded = transferred.term > term && descendsFrom(transferred.term, term)
  return isUnrecorded ? transferred : undefined
}

/**
 * Records that this gateway had authority until now. It counts like a promise that expires now, so that
 * `authorityEndMs` returns no earlier time.
 */
export function stepDown(candidate: Candidate, nowMs: number): void {
  candidate.promisedUntilMs = Math.max(candidate.promisedUntilMs, nowMs)
}

/** Applies a read of the head record that was sent after this gateway's last write. */
export function observeElection(
  candidate: Candidate,
  { term, voters, revision }: Election & { readonly revision: number },
  nowMs: number,
): void {
  // Drop the claim if the revision has changed. The write can no longer take effect, and if it already has,
  // the record shows a later term.
  if (candidate.claim?.revision !== revision) candidate.claim = undefined

  if (includes(voters, candidate.self.id)) candidate.contemporaries = voters

  // Forget the saved transfer once the record shows its term or a later one.
  if (candidate.transferred && term >= candidate.transferred.term) candidate.transferred = undefined

  learnTerm(candidate, term, nowMs)
}

/** Makes `term` the known term, unless the known one is the same or has followed it by transfers. */
function learnTerm(candidate: Candidate, term: number, nowMs: number): void {
  if (!descendsFrom(candidate.known.term, term)) candidate.known = { term, sinceMs: nowMs }
}

/**
 * Returns the time by which the authority of the observed term and of all earlier ones ends if this gateway
 * gives no more promises (A4, A6 and A8).
 *
 * That is now if the coordinator has resigned or the voters are unknown. For a voter, even a restarted one,
 * it is when its last promise expires. For any other gateway it is Infinity, because the coordinator does not
 * need its promise.
 */
export function authorityEndMs(candidate: Candidate, { holder, voters }: Election, nowMs: number): number {
  if (holder === undefined || voters.length === 0) return nowMs

  // Count from when this gateway learnt of the observed term at the earliest, because an earlier term may
  // have had authority until then.
  const { sinceMs } = candidate.known
  const endMs = Math.max(sinceMs, candidate.promisedUntilMs)

  // A8: leave out the incarnations of this gateway that have withdrawn, because they may start no term.
  const remaining = voters.filter(({ id }) => !continues(candidate.withdrawn ?? '', id))
  if (includes(remaining, candidate.self.id)) return endMs

  // A6: a restarted voter must also wait for the promises that it has forgotten.
  const isRestartedVoter = remaining.some((voter) => isPredecessor(candidate, voter))
  return isRestartedVoter ? Math.max(endMs, candidate.forgottenUntilMs) : Infinity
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

/**
 * Returns true if a peer is an earlier incarnation of this gateway. No two running gateways may share a name or
 * an address, so a peer with either is one, unless this gateway has seen it running (a misconfigured duplicate).
 */
function isPredecessor({ self, contemporaries, liveCoordinator }: Candidate, { id, address }: Peer): boolean {
  if (id === self.id) return false

  const sharesNameOrAddress = nameOf(id) === nameOf(self.id) || address === self.address
  const wasSeenRunning = id === liveCoordinator || includes(contemporaries, id)
  return sharesNameOrAddress && !wasSeenRunning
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
