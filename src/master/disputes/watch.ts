/**
 * Reports to operators why the cluster's head is stalled: a dispute, or too few votes. Fork choice has only
 * the hashes of two disputed deltas, so the master reads both frames from the feed to find the first key that
 * differs.
 */
import { faultCode } from '#lib/fault.ts'
import { waitForTick } from '#io/ticks.ts'
import type { Dispute } from '#feed/fork-choice/effects.ts'
import { describeDispute } from '#feed/fork-choice/disputes/disputes.ts'
import type { FrameReader } from '#master/feed/feed-frames.ts'
import { isTransient } from '#master/feed/feed-link.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import { masterLimits } from '#master/limits.ts'
import type { Session } from '#master/session/session.ts'

/**
 * Attempts to find the differing key of a dispute. The feed may be unreachable, or the second frame may still
 * be incomplete.
 */
const ATTEMPTS_MAX = 5

interface Deps {
  readonly readBack: ReadBack
  readonly frames: FrameReader
  /** Number of the last block that this master has executed. */
  readonly localHeadNumber: () => number
}

/** Checks for disputes and missing votes once per heartbeat interval, until the signal is aborted. */
export async function watchAgreement(session: Session, deps: Deps, signal: AbortSignal): Promise<void> {
  const checkDispute = disputeWatch(session, deps)
  const checkVotes = votesWatch(session, deps)
  while (!signal.aborted) {
    await checkDispute()
    checkVotes()
    if (deps.readBack.redo() !== undefined || deps.readBack.isRebaseVoteNeeded()) {
      session.processedHead = undefined // the walker has work even if the node has no new block
      session.headChanged.notify()
    }
    await waitForTick(session.deps.clock, session.options.heartbeatMs, signal)
  }
}

function disputeWatch(session: Session, deps: Deps): () => Promise<void> {
  let known: Dispute | undefined
  let attempts = 0
  return async () => {
    const dispute = deps.readBack.trust().dispute()
    if (dispute !== known) {
      known = dispute
      attempts = 0
      session.dispute = undefined
      session.conditions.set('feed/disputed', false)
    }
    if (dispute === undefined || session.dispute !== undefined) return
    const key = await describeKey(dispute, session, deps)
    if (key === undefined && ++attempts < ATTEMPTS_MAX) return
    const text = `${describeDispute(dispute)}${key ?? '; cannot read both frames from the feed'}`
    session.dispute = { block: dispute.block.number, text }
    session.conditions.set('feed/disputed', true, { dispute: text })
  }
}

async function describeKey(
  dispute: Dispute,
  session: Session,
  { readBack, frames }: Deps,
): Promise<string | undefined> {
  try {
    const [first, second] = readBack.index.disputed()
    if (first === undefined || second === undefined) return undefined
    const [one, other] = [await frames.at(first), await frames.at(second)]
    const found = one && other && (await session.deps.executor.request('compare', [one, other]))
    if (found === undefined) return undefined
    return `, first in ${found.key}: ${dispute.against} has ${found.values[0]}; ${dispute.producer} has ${found.values[1]}`
  } catch (error) {
    if (isTransient(error) || faultCode(error) === 'feed/too-old') return undefined
    throw error
  }
}

function votesWatch(
  { conditions, deps: { clock } }: Session,
  { readBack, localHeadNumber }: Deps,
): () => void {
  let since = { head: 0, ms: clock.nowMs() }
  return () => {
    const trust = readBack.trust()
    const head = readBack.heads()?.head.number ?? 0
    const isWaiting = trust.agree() > 1 && trust.dispute() === undefined && localHeadNumber() > head
    if (!isWaiting || head !== since.head) since = { head, ms: clock.nowMs() }
    const isLong = clock.nowMs() - since.ms > masterLimits.quorumTimeoutMs.value
    conditions.set('feed/unconfirmed', isLong, { head, agree: trust.agree() })
  }
}
