/**
 * Serves ranges of stored blocks to replicas that *backfill*, which means that they download the old blocks
 * that they lack. All callers share one duty cycle.
 *
 * If no replica has a block, they elect one that fetches it from the node (replica/backfill/peer-ranges.ts).
 * Every response therefore also reports which blocks the store has, and this replica's part in that election.
 */
import { encodeBlockFrame } from '#cluster/feed/codec/frame.ts'
import type { Clock } from '#base/io/clock.ts'
import type { BlockRange, BlockResponse } from '#cluster/link/codec/state-sync.ts'
import { pauseAfter } from '#store/progress/throttle.ts'
import { withView, type Store } from '#store/store.ts'

/** A response ends with the block that reaches either of these limits. */
const RESPONSE_BYTES_MAX = 4 << 20
const WORK_MS_MAX = 50
/** The most requests that may be queued. Any further caller gets no frames, and tries another replica. */
const WAITING_MAX = 4

export interface BlockServerDeps {
  readonly store: Pick<Store, 'view'>
  /**
   * Returns this replica's `rank`, which breaks ties in the election, and its `claim`: whether it is a
   * candidate, is fetching from the node, or neither.
   */
  readonly election: () => Pick<BlockResponse, 'rank' | 'claim'>
  readonly clock: Pick<Clock, 'nowMs' | 'sleep'>
}

/** Creates the handler of `blocks` requests. */
export function createBlockServer(
  dutyCyclePercent: number,
  { store, election, clock }: BlockServerDeps,
): (range: BlockRange) => Promise<BlockResponse> {
  /** Settles when the last queued request has been served. */
  let queueTail: Promise<unknown> = Promise.resolve()
  let waiting = 0
  /** When the duty cycle allows the next read. */
  let resumeMs = Number.NEGATIVE_INFINITY

  const respond = ({ newest, count }: BlockRange): BlockResponse => {
    // Read the claim before the store. A response which says that this replica has stopped fetching then
    // includes all blocks that it has fetched.
    const own = election()
    return withView(store, (view) => {
      // A store cannot serve blocks if it holds only the state, or while it moves its head in several
      // transactions (`catchingUpTo`). It then reports the empty range from 1 to 0.
      const hasBlocks = view.holds !== 'state' && view.catchingUpTo === undefined
      const from = hasBlocks ? view.chainFrom : 1
      const to = hasBlocks ? view.heads.head.number : 0

      const frames: Uint8Array[] = []
      const untilMs = clock.nowMs() + WORK_MS_MAX
      for (let bytes = 0; hasBlocks && frames.length < count && bytes < RESPONSE_BYTES_MAX;) {
        const frame = view.blockFrame(newest - frames.length)
        if (frame === undefined) break
        frames.push(encodeBlockFrame(frame, view.compress))
        bytes += frames.at(-1)?.length ?? 0
        if (clock.nowMs() >= untilMs) break
      }
      return { ...own, from, to, frames }
    })
  }

  const respondThrottled = async (range: BlockRange): Promise<BlockResponse> => {
    if (resumeMs > clock.nowMs()) await clock.sleep(resumeMs - clock.nowMs())
    const startMs = clock.nowMs()
    const response = respond(range)
    resumeMs = clock.nowMs() + pauseAfter(clock.nowMs() - startMs, dutyCyclePercent)
    return response
  }

  return async (range) => {
    // Respond at once, without frames, to a poll, to a request for a missing block, and while the queue is full.
    const status = respond({ ...range, count: 0 })
    if (range.count === 0 || !hasBlock(status, range.newest) || waiting >= WAITING_MAX) return status

    waiting++
    const response = queueTail.then(() => respondThrottled(range)).finally(() => waiting--)
    queueTail = response.catch(() => {}) // its caller gets the error
    return response
  }
}

/** Checks whether the replica that sent a response has a block. */
export function hasBlock({ from, to }: Pick<BlockResponse, 'from' | 'to'>, number: number): boolean {
  return from <= number && number <= to
}
