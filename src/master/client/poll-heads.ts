/**
 * Polls a client that has no WebSocket for its block number. The interval is a fraction of the block time,
 * which is learned from the answers. An unchanged number is ignored: the follower's poll of the head's hash
 * finds a reorganisation to the same height.
 */
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import { createBlockTime } from '#master/block-time.ts'

/** Polls per block time. On average, a head is seen half an interval late. */
const POLLS_PER_BLOCK = 10
/** Bounds of the poll interval. The maximum also applies if the block time is unknown and nothing moves. */
const HEAD_POLL_MS_MIN = 20
const HEAD_POLL_MS_MAX = 1_000
/** Until two heads were seen. */
const HEAD_POLL_MS_FIRST = 100

export interface HeadPoll {
  readonly call: (method: string, params: readonly unknown[]) => Promise<unknown>
  /** At each answer. */
  readonly onAnswer: () => void
  /** The number moved, or was heard for the first time. */
  readonly onNews: () => void
  /** Asked after each answer. */
  readonly goOn: () => boolean
}

/** Polls at least once. @throws Fault master/client-garbled, and those of the call */
export async function pollHeads(
  { call, onAnswer, onNews, goOn }: HeadPoll,
  clock: Clock,
  signal: AbortSignal,
): Promise<void> {
  const blockTime = createBlockTime()
  let last: number | undefined
  while (!signal.aborted) {
    const number = blockNumber(await call('eth_blockNumber', []))
    onAnswer()
    if (number !== last) {
      blockTime.headArrived(clock.nowMs(), { number })
      last = number
      onNews()
    }
    if (!goOn()) return
    await clock.sleep(pauseMs(blockTime.ms()), signal)
  }
}

function pauseMs(blockTimeMs: number | undefined): number {
  if (blockTimeMs === undefined) return HEAD_POLL_MS_FIRST
  return Math.min(Math.max(blockTimeMs / POLLS_PER_BLOCK, HEAD_POLL_MS_MIN), HEAD_POLL_MS_MAX)
}

function blockNumber(result: unknown): number {
  const number = typeof result === 'string' ? Number(result) : Number.NaN
  if (Number.isSafeInteger(number)) return number
  throw new Fault(
    'master/client-garbled',
    `the execution client says that its block number is ${JSON.stringify(result)}`,
  )
}
