/**
 * Raises `feed/masters-differ` once the feed has two frames of one block with different changes. Fork choice has only
 * the hashes of both deltas, so the master reads the frames to find the first key that differs.
 */
import { describeMismatch } from '#cluster/feed/fork-choice/mismatch.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { Session } from './session.ts'
import type { FrameReader } from '#master/feed/feed-frames.ts'
import { isTransient } from '#master/feed/feed-link.ts'
import type { ReadBack } from '#master/feed/read-back.ts'

/** Attempts to read both frames. The feed may be unreachable, or the second frame may still be incomplete. */
const ATTEMPTS_MAX = 5

interface Deps {
  readonly readBack: ReadBack
  readonly frames: FrameReader
}

/** Checks for a mismatch once per heartbeat interval, and returns when it has reported one. */
export async function reportMismatch(session: Session, deps: Deps, signal: AbortSignal): Promise<void> {
  for (let attempts = 0; !signal.aborted; ) {
    const mismatch = deps.readBack.mismatch()
    const found = mismatch && (await findDifference(session, deps))
    if (mismatch !== undefined && (found !== undefined || ++attempts === ATTEMPTS_MAX)) {
      const detail = found
        ? `, first in ${found.key}: ${mismatch.against} has ${found.values[0]}; ${mismatch.producer} has ${found.values[1]}`
        : '; cannot read both frames from the feed'
      session.mismatch = describeMismatch(mismatch) + detail
      return session.conditions.set('feed/masters-differ', true, { mismatch: session.mismatch })
    }
    await waitForTick(session.deps.clock, session.options.heartbeatMs, signal)
  }
}

async function findDifference({ deps: { executor } }: Session, { readBack, frames }: Deps) {
  const [first, second] = readBack.index.mismatched()
  if (first === undefined || second === undefined) return undefined
  try {
    const one = await frames.at(first)
    const other = await frames.at(second)
    return one && other && (await executor.request('compare', [one, other]))
  } catch (error) {
    if (isTransient(error) || faultCode(error) === 'feed/too-old') return undefined
    throw error
  }
}
