/** Reads headers and receipts for subscribers, from any member that has them. A failed read is repeated within a limit. */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import { fromUtf8, utf8 } from '#lib/bytes.ts'
import type { ClientKey } from '#lib/fairness/room.ts'
import type { Clock } from '#io/clock.ts'
import { collectBody } from '#io/net/http.ts'
import type { Part } from '#rpc/subscriptions/machine/lane.ts'
import type { Answer } from '#rpc/answer.ts'
import { newHeadJson } from '#rpc/encode/new-head.ts'
import { resultText } from '#rpc/errors.ts'
import { BLOCK_READ_TIMEOUT_MS } from './limits.ts'

const PAUSE_MS_FIRST = 10
const PAUSE_MS_MAX = 1_000
/** A removed block is not on every replica, and each attempt asks another one. */
const ABSENT_MAX = 12
/** A result in its response. */
const [BEFORE = '', AFTER = ''] = resultText('1', '|').split('|')

/**
 * Answers one body at the served head or later; undefined where no member can be asked now. If the same object is
 * asked again, a member that has not answered it yet comes first.
 */
export type AskBody = (
  body: Uint8Array,
  signal: AbortSignal,
  client?: ClientKey,
) => Promise<Answer | undefined>

export interface BlockReader {
  /** JSON text; undefined where no member had the block in time. */
  part(block: BlockHash, part: Part): Promise<string | undefined>
  parentOf(block: BlockRef): Promise<BlockRef | undefined>
  /** How many reads have run out of time. Their blocks may still be there. */
  timeouts(): number
}

export function createBlockReader(ask: AskBody, clock: Clock, signal: AbortSignal): BlockReader {
  let timeouts = 0
  const read = async (method: string, block: BlockHash): Promise<string | undefined> => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params: [block] }))
    const untilMs = clock.nowMs() + BLOCK_READ_TIMEOUT_MS
    let absent = 0
    let pauseMs = PAUSE_MS_FIRST
    while (!signal.aborted && absent < ABSENT_MAX && clock.nowMs() < untilMs) {
      const result = await resultOf(await ask(body, signal))
      if (result === 'null') absent++
      else if (result !== undefined) return result
      else pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)
      await clock.sleep(pauseMs, signal).catch(() => {}) // the loop ends where it was aborted
    }
    if (absent < ABSENT_MAX) timeouts++
    return undefined
  }
  const header = async (block: BlockHash): Promise<Readonly<Record<string, string>> | undefined> => {
    const json = await read('eth_getHeaderByHash', block)
    return json === undefined ? undefined : JSON.parse(json)
  }
  return {
    timeouts: () => timeouts,
    async part(block, part) {
      if (part === 'receipts') return read('eth_getBlockReceipts', block)
      const found = await header(block)
      return found && newHeadJson(found)
    },
    async parentOf({ number, hash }) {
      const found = await header(hash)
      // A user's cursor may name a real hash with another number, and all users share what is learned here.
      if (found === undefined || Number(found['number']) !== number) return undefined
      return { number: number - 1, hash: found['parentHash'] as BlockHash }
    },
  }
}

/**
 * The result's JSON text; undefined for an error. A `forward` item gives `null`, because the replica does not
 * have the block.
 */
export async function resultOf(answer: Answer | undefined): Promise<string | undefined> {
  const [item] = answer?.items ?? []
  try {
    if (item?.kind === 'forward') return 'null'
    if (item?.kind !== 'answered' && item?.kind !== 'encoded' && item?.kind !== 'streamed') return undefined
    const body = item.kind === 'answered' ? item.json : item.kind === 'encoded' ? item.parts : item.stream
    const text = fromUtf8(await collectBody({ body }))
    if (!text.startsWith(BEFORE)) return undefined
    return text.slice(BEFORE.length, -AFTER.length)
  } catch {
    return undefined // a stream broke off with its member
  } finally {
    answer?.free?.()
  }
}
