/**
 * Reads headers and receipts for subscribers from any member that has them. Failed reads are retried with
 * backoff, up to a time limit.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Clock } from '#base/io/clock.ts'
import { collectBody } from '#base/io/net/http.ts'
import type { BlockPart } from '#ethereum/rpc/subscriptions/machine/event-queue.ts'
import { type RpcResponse, textOf } from '#ethereum/rpc/server/response.ts'
import { newHeadJson } from '#ethereum/rpc/encode/new-head.ts'
import { resultText } from '#ethereum/rpc/server/errors.ts'
import { BLOCK_READ_TIMEOUT_MS } from './limits.ts'

const BACKOFF_MS_MIN = 10
const BACKOFF_MS_MAX = 1_000
/**
 * Number of `null` results after which a read fails. Not every replica has a removed block, and each attempt
 * queries another one.
 */
const ABSENT_MAX = 12
/** geth's error for a removed block that it has deleted, but still has in its cache. */
const RECEIPTS_DELETED = 'receipts length mismatch'
/** The text before and after the result in a response. */
const [BEFORE = '', AFTER = ''] = resultText('1', '|').split('|')

/**
 * Executes a JSON-RPC body at the served head or later. Resolves with undefined if no member is available. If
 * the same `body` object is sent again, members that have not yet served it are preferred.
 *
 * @param part what the member must store, if that is not blocks and receipts
 */
export type BodyRequester = (
  body: Uint8Array,
  signal: AbortSignal,
  callerKey?: CallerKey,
  part?: 'state',
) => Promise<RpcResponse | undefined>

export interface BlockReader {
  /**
   * Reads a block's header or receipts as JSON text. Returns undefined if no member provided the block in
   * time.
   */
  part(block: BlockHash, part: BlockPart): Promise<string | undefined>
  parentOf(block: BlockRef): Promise<BlockRef | undefined>
  /** Returns the number of reads that have timed out, or have failed during an outage. Their blocks may still exist. */
  unanswered(): number
}

/**
 * Creates a reader whose reads end when `signal` is aborted.
 *
 * @param onOutage whether a read fails or waits during an *outage*: when no available member has the block,
 * and an unavailable one may have it
 */
export function createBlockReader(
  { request, clock, hasOutage }: { request: BodyRequester; clock: Clock; hasOutage?: () => boolean },
  signal: AbortSignal,
  onOutage: 'fail' | 'wait' = 'fail',
): BlockReader {
  let unanswered = 0

  /**
   * Calls a method for a block until a member returns a result. Returns undefined after `ABSENT_MAX` null
   * results, at the time limit, or on abort.
   */
  const read = async (method: string, block: BlockHash): Promise<string | undefined> => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params: [block] }))
    const untilMs = clock.nowMs() + BLOCK_READ_TIMEOUT_MS
    let absent = 0
    let backoffMs = BACKOFF_MS_MIN

    while (!signal.aborted && absent < ABSENT_MAX && clock.nowMs() < untilMs) {
      const result = await resultOf(await request(body, signal))
      if (result !== undefined && result !== 'null') return result

      // Count a null result towards giving up, unless the reader waits for an unavailable member that may
      // have the block.
      const isAbsent = result === 'null' && !(onOutage === 'wait' && hasOutage?.())
      if (isAbsent) absent++
      backoffMs = isAbsent ? BACKOFF_MS_MIN : Math.min(2 * backoffMs, BACKOFF_MS_MAX)
      await clock.sleep(backoffMs, signal).catch(() => {}) // on abort, the loop condition ends the read
    }

    const mayStillExist = absent < ABSENT_MAX || hasOutage?.()
    if (mayStillExist) unanswered++
    return undefined
  }

  const header = async (block: BlockHash): Promise<Readonly<Record<string, string>> | undefined> => {
    const json = await read('eth_getHeaderByHash', block)
    return json === undefined ? undefined : JSON.parse(json)
  }

  return {
    unanswered: () => unanswered,
    async part(block, part) {
      if (part === 'receipts') return read('eth_getBlockReceipts', block)
      const found = await header(block)
      return found && newHeadJson(found)
    },
    async parentOf({ number, hash }) {
      const found = await header(hash)
      // Check the block's number, because a caller's cursor may pair a real hash with a wrong number, and the
      // parent found here is shared by all callers.
      if (found === undefined || Number(found['number']) !== number) return undefined
      return { number: number - 1, hash: found['parentHash'] as BlockHash }
    },
  }
}

/**
 * Extracts the JSON text of the result from the response to a single call with id 1, and frees the response.
 *
 * @returns undefined for an error, and the text `null` if the replica asks to forward the call, because it
 * does not have the block or all its receipts. A gateway sends the retry to a node.
 */
export async function resultOf(response: RpcResponse | undefined): Promise<string | undefined> {
  const isLacking = response?.items[0]?.kind === 'forward'
  const text = await responseOf(response)
  if (isLacking) return 'null'
  if (text?.startsWith(BEFORE)) return text.slice(BEFORE.length, -AFTER.length)
  return text?.includes(RECEIPTS_DELETED) ? 'null' : undefined
}

/**
 * Returns the JSON text of the response to a single call, or undefined if there is none, and frees the
 * response. If the replica asks to forward the call, the text is its fallback for when nobody else serves it
 * (`otherwise`).
 */
export async function responseOf(response: RpcResponse | undefined): Promise<string | undefined> {
  const [item] = response?.items ?? []
  try {
    if (item === undefined || item.kind === 'silent') return undefined
    return item.kind === 'forward' ? item.otherwise : fromUtf8(await collectBody({ body: textOf(item) }))
  } catch {
    return undefined // the member failed in the middle of a streamed response
  } finally {
    response?.free?.()
  }
}
