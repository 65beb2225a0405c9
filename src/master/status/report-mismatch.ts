/**
 * Raises `feed/masters-differ` once the feed has two frames of one block with different changes. Fork choice has only
 * the hashes of both deltas, so the master reads the frames to find the first key that differs.
 */
import { describeMismatch } from '#cluster/feed/fork-choice/mismatch.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import type { FrameReader } from '#master/feed/feed-frames.ts'
import { isTransient } from '#master/feed/feed-link.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { ReportedState } from './reported-state.ts'

/** Attempts to read both frames. The feed may be unreachable, or the second frame may still be incomplete. */
const ATTEMPTS_MAX = 5

interface MismatchParts {
  readonly options: Pick<FollowerOptions, 'heartbeatMs'>
  readonly deps: Pick<FollowerDeps, 'clock' | 'executor'>
  readonly readBack: ReadBack
  readonly frames: FrameReader
  readonly reported: ReportedState
}

/** Checks for a mismatch once per heartbeat interval, and returns when it has reported one. */
export async function reportMismatch(parts: MismatchParts, signal: AbortSignal): Promise<void> {
  const { options, deps, readBack, reported } = parts
  let attempts = 0

  while (!signal.aborted) {
    const mismatch = readBack.mismatch()
    if (mismatch !== undefined) {
      const found = await findDifference(parts)
      attempts++

      if (found !== undefined || attempts === ATTEMPTS_MAX) {
        const detail = found
          ? `, first in ${found.key}: ${mismatch.against} has ${found.values[0]}; ${mismatch.producer} has ${found.values[1]}`
          : '; cannot read both frames from the feed'
        reported.setMismatch(describeMismatch(mismatch) + detail)
        return
      }
    }

    await waitForTick(deps.clock, options.heartbeatMs, signal)
  }
}

/** Returns the first key in which the two frames differ, with both values, or undefined if a frame cannot be read. */
async function findDifference({ deps: { executor }, readBack, frames }: MismatchParts) {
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
