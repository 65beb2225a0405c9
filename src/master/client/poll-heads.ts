/**
 * Polls `eth_blockNumber` on a node that has no WebSocket. The interval is a fraction of the block time,
 * which is estimated from the responses. A node without that method is polled for its latest block.
 *
 * A reorg to the same height leaves the number unchanged. The master detects it with a separate poll, which
 * compares the head's hash (`poll-client.ts`).
 */
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { createBlockTime } from '#master/block-time.ts'

/** Polls per block time. On average, a head is seen half an interval late. */
const POLLS_PER_BLOCK = 10
/** The bounds of the poll interval. The maximum is also the pause after a rate limit. */
const HEAD_POLL_MS_MIN = 20
const HEAD_POLL_MS_MAX = 1_000
/** The interval until the block time is known. */
const HEAD_POLL_MS_FIRST = 100

export interface HeadPoll {
  readonly call: (method: string, params: readonly unknown[]) => Promise<unknown>
  /** Called after each response. */
  readonly onResponse: () => void
  /** Called for the first block number and whenever it changes. */
  readonly onHead: () => void
  /** Checked after each response. Polling stops when it returns false. */
  readonly shouldContinue: () => boolean
}

/**
 * Polls at least once, and then until `shouldContinue` returns false or the signal is aborted.
 *
 * @throws Fault master/client-bad-response, and the errors of `call`
 */
export async function pollHeads(
  { call, onResponse, onHead, shouldContinue }: HeadPoll,
  clock: Clock,
  signal: AbortSignal,
): Promise<void> {
  const blockTime = createBlockTime()

  let hasBlockNumber = true
  const fetchNumber = async (): Promise<number> => {
    try {
      if (hasBlockNumber) return blockNumber(await call('eth_blockNumber', []))
    } catch (error) {
      if (!isRefusedPoll(error)) throw error
      hasBlockNumber = false
    }

    const block = await call('eth_getBlockByNumber', ['latest', false])
    return blockNumber((block as { readonly number?: unknown } | null)?.number)
  }

  let last: number | undefined
  while (!signal.aborted) {
    let number: number
    try {
      number = await fetchNumber()
    } catch (error) {
      // Wait out a rate limit instead of failing the connection, because each new connection makes the master
      // probe the node.
      if (faultCode(error) !== 'master/client-busy' || last === undefined) throw error
      await clock.sleep(HEAD_POLL_MS_MAX, signal)
      continue
    }

    onResponse()
    if (number !== last) {
      blockTime.recordHead(clock.nowMs(), { number })
      last = number
      onHead()
    }

    if (!shouldContinue()) return
    await clock.sleep(pauseMs(blockTime.ms()), signal)
  }
}

/** Returns whether the node responded to a poll, but without a block number. */
export function isRefusedPoll(error: unknown): boolean {
  return faultCode(error) === 'master/client-error' || faultCode(error) === 'master/client-bad-response'
}

function pauseMs(blockTimeMs: number | undefined): number {
  if (blockTimeMs === undefined) return HEAD_POLL_MS_FIRST
  return Math.min(Math.max(blockTimeMs / POLLS_PER_BLOCK, HEAD_POLL_MS_MIN), HEAD_POLL_MS_MAX)
}

function blockNumber(result: unknown): number {
  const number = typeof result === 'string' ? Number(result) : Number.NaN
  if (Number.isSafeInteger(number)) return number
  throw new Fault('master/client-bad-response', `invalid block number from node: ${JSON.stringify(result)}`)
}
