/**
 * Raft leader: log replication, commitment and leadership transfer (Raft paper §5.3, §5.4.2).
 *
 * The leader sends to each member in one of three *flows*. While `probing`, it sends one append at a time, to
 * find the last entry on which their logs match. While `streaming`, it pipelines appends up to a *window*,
 * the limit on unacknowledged ones. While it offers a `snapshot`, it sends no appends.
 */
import { bytesOf } from './log.ts'
import { type MemberId, membersOf, NO_MEMBER, reachedByQuorum } from './membership.ts'
import type { BodyOf, Entry } from './messages.ts'
import { isWindowFull, type Progress, restartFlow, unknownProgress } from './progress.ts'
import { releaseReads } from './reads.ts'
import { become, type Leader, type Raft, send } from './state.ts'

export type Proposal = Pick<Entry, 'data' | 'change'>

export function becomeLeader(raft: Raft): void {
  const { lastIndex } = raft.log
  const leader: Leader = {
    kind: 'leader',
    progress: new Map(membersOf(raft.membership).map((id) => [id, unknownProgress(lastIndex + 1)])),
    changeIndex: lastIndex,
    uncommittedBytes: 0,
    ticksSinceHeartbeat: 0,
    round: 0,
    reads: [],
    successor: NO_MEMBER,
    hasSentTimeoutNow: false,
  }

  const own = { ...unknownProgress(lastIndex + 1), match: lastIndex, isActive: true }
  leader.progress.set(raft.options.id, { ...own, flow: { kind: 'streaming', inFlight: [] } })
  become(raft, leader)

  // Append an empty entry, because entries of earlier terms commit only when an entry of this term commits.
  extendLog(raft, leader, { data: '' })
}

/** Appends an entry to the leader's log, and sends it to the followers. */
export function extendLog(raft: Raft, leader: Leader, proposal: Proposal): void {
  const index = raft.log.lastIndex + 1
  raft.log.put({ index, term: raft.term, ...proposal })
  leader.uncommittedBytes += bytesOf([proposal])
  if (proposal.change !== undefined) leader.changeIndex = index

  // The leader acknowledges the entry to itself. That message is held back until the entry is durable.
  send(raft, raft.options.id, { kind: 'appended', index })
  for (const [id, progress] of leader.progress) replicate(raft, id, progress)
}

/**
 * Sends one append, possibly empty, or a snapshot if the entries were compacted. Returns false if nothing may
 * be sent.
 */
function replicate(raft: Raft, to: MemberId, progress: Progress): boolean {
  const { log, options, snapshot } = raft
  const { flow } = progress
  if (to === options.id || progress.isPaused || flow.kind === 'snapshot') return false

  // Offer a snapshot if the log no longer has the member's next entry, but only if the member has responded
  // recently.
  if (progress.next <= log.baseIndex) {
    if (!progress.isActive) return false
    restartFlow(progress, { kind: 'snapshot', index: snapshot.index }, snapshot.index + 1)
    progress.sentCommit = snapshot.index
    send(raft, to, { kind: 'snapshot', mark: snapshot })
    return true
  }

  const previous = log.idAt(progress.next - 1)
  // Send an empty append if the window is full. All appends in the window may have been lost, and the
  // response would reveal that.
  const entries = isWindowFull(progress, options)
    ? []
    : log.between(previous.index, log.lastIndex, options.appendBytesMax)
  send(raft, to, { kind: 'append', previous, entries, commit: log.commit })
  progress.sentCommit = log.commit

  if (flow.kind === 'streaming' && entries.length > 0) {
    progress.next += entries.length
    flow.inFlight.push({ last: progress.next - 1, bytes: bytesOf(entries) })
  }
  progress.isPaused = flow.kind === 'probing' ? entries.length > 0 : isWindowFull(progress, options)
  return true
}

/** Sends appends to a member until it has been sent all entries, or flow control stops it. */
export function fillWindow(raft: Raft, to: MemberId, progress: Progress): void {
  while (progress.next <= raft.log.lastIndex && !isWindowFull(progress, raft.options))
    if (!replicate(raft, to, progress)) return
}

/** Commits up to the highest index that a quorum has stored, provided that its entry is of this term. */
export function advanceCommit(raft: Raft, leader: Leader): void {
  const index = reachedByQuorum(raft.membership, (id) => leader.progress.get(id)?.match ?? 0)
  if (index <= raft.log.commit || raft.log.termAt(index) !== raft.term) return

  raft.log.commitTo(index)
  releaseReads(raft, leader)
  for (const [id, progress] of leader.progress) replicate(raft, id, progress)
}

/** Updates a follower's progress from its reply, and sends it whatever it needs next. */
export function onFollowerReply(
  raft: Raft,
  from: MemberId,
  body: BodyOf<'appended' | 'mismatch' | 'heartbeatReply'>,
): void {
  const { role: leader, log } = raft
  if (leader.kind !== 'leader') return
  const progress = leader.progress.get(from)
  if (progress === undefined) return

  progress.isActive = true

  switch (body.kind) {
    case 'mismatch':
      if (backOff(raft, progress, body)) replicate(raft, from, progress)
      return

    case 'heartbeatReply':
      progress.round = Math.max(progress.round, body.round)
      progress.leaseUntilMs = Math.max(progress.leaseUntilMs, body.leaseUntilMs)
      releaseReads(raft, leader)

      // Reads cause heartbeats too, with which the leader confirms that it still leads. Resend appends only
      // after a periodic heartbeat, so that many reads do not cause as many appends.
      if (body.cause === 'read') return
      progress.isPaused = false
      if (progress.match < log.lastIndex || progress.flow.kind === 'probing') replicate(raft, from, progress)
      return

    case 'appended': {
      if (!acknowledge(raft, progress, body.index)) return
      advanceCommit(raft, leader)

      const lacksCommit = progress.sentCommit < Math.min(log.commit, progress.next - 1)
      if (lacksCommit) replicate(raft, from, progress)
      fillWindow(raft, from, progress)
      if (from === leader.successor) sendTimeoutNowIfReady(raft, leader)
    }
  }
}

/** Records a successful append. Returns false for a stale or duplicate response. */
function acknowledge({ log }: Raft, progress: Progress, index: number): boolean {
  const { flow, match } = progress
  if (index < match || (index === match && flow.kind !== 'probing')) return false

  progress.match = index
  progress.next = Math.max(progress.next, index + 1)
  progress.isPaused = false

  // Start streaming after a successful probe, or after a snapshot from which the log can continue.
  if (flow.kind === 'streaming') flow.inFlight = flow.inFlight.filter(({ last }) => last > index)
  else if (flow.kind === 'probing' || index >= log.baseIndex)
    restartFlow(progress, { kind: 'streaming', inFlight: [] })
  return true
}

/** Moves `next` back after a log mismatch. Returns false for the response to a superseded append. */
function backOff({ log }: Raft, progress: Progress, { index, hint }: BodyOf<'mismatch'>): boolean {
  const { flow, match } = progress
  if (flow.kind === 'snapshot' || index <= match) return false
  if (flow.kind === 'probing' && index !== progress.next - 1) return false

  // Probe again after the last index that may match. That is the index derived from the member's `hint`, but
  // below the rejected `index` and not below `match`, which the member has confirmed. A streaming member
  // falls back to `match`.
  const hinted = hint.term === 0 ? hint.index : log.lastPossibleMatch(hint).index
  const common = flow.kind === 'streaming' ? match : Math.max(match, Math.min(hinted, index - 1))
  restartFlow(progress, { kind: 'probing' }, common + 1)
  return true
}

/**
 * Starts a leadership transfer (Ongaro's Raft thesis, §3.10). The leader accepts no proposals meanwhile, and
 * aborts the transfer after an election timeout.
 */
export function transfer(raft: Raft, leader: Leader, to: MemberId): void {
  const progress = leader.progress.get(to)
  if (progress === undefined || to === leader.successor) return

  leader.successor = to === raft.options.id ? NO_MEMBER : to
  if (leader.successor === NO_MEMBER) return

  raft.elapsedTicks = 0
  if (progress.match < raft.log.lastIndex) replicate(raft, to, progress)
  sendTimeoutNowIfReady(raft, leader)
}

/** Makes the successor start an election, once it has the leader's whole log. */
function sendTimeoutNowIfReady(raft: Raft, leader: Leader): void {
  if (leader.progress.get(leader.successor)?.match !== raft.log.lastIndex) return
  leader.hasSentTimeoutNow = true
  send(raft, leader.successor, { kind: 'timeoutNow' })
}
