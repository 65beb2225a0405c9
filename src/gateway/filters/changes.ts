/**
 * Computes the result of `eth_getFilterChanges`: what has changed since a filter's last poll. No changes are
 * buffered per filter. Blocks are derived from the history of served heads, and logs from those blocks (shared-logs.ts).
 * Pending transactions come from one list that all filters share.
 *
 * A filter's *cursor* is the head at which its last response ended. The *path* between two heads consists of
 * the blocks that are removed and added on the way from one to the other.
 */
import { compareHeads } from '#ethereum/chain/block/decided-head.ts'
import type { ChainEvents } from '#ethereum/rpc/subscriptions/chain-events.ts'
import type { BodyRequester } from '#ethereum/rpc/subscriptions/read-block.ts'
import type { Caller } from '#cluster/link/requests.ts'
import {
  type BlockChange,
  type ServedPosition,
  reportedBlocks,
} from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import { type Pattern, patternOf } from '#ethereum/rpc/subscriptions/machine/log-index.ts'
import type { NewLogsCriteria } from '#ethereum/rpc/decode/subscription.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { type LogCriteria, readLogs } from './read-logs.ts'
import type { ServedHeads } from './served-heads.ts'
import type { SharedLogs } from './shared-logs.ts'

/** The size after which a response ends at the next opportunity. The next poll returns the rest. */
export const RESPONSE_CHARACTERS_MAX = gatewayLimits.filterChangesBytesMax.value
/** Blocks whose logs are requested in one batch. */
const BLOCKS_PER_BATCH = 64

export interface Changes {
  /** JSON fragments, each with one element or with several comma-separated elements. */
  readonly texts: readonly string[]
  /** The position from which the next poll continues. */
  readonly end: ServedPosition
}

/** The range from the end of the last response to the head of this request. */
type ChangeRange = Readonly<Record<'from' | 'until', ServedPosition>>

export interface ChangesDeps {
  readonly heads: ServedHeads
  readonly events: Pick<ChainEvents, 'findMove'>
  readonly request: BodyRequester
  readonly sharedLogs: SharedLogs
}

/** Lists the served heads that a poll must report, oldest first. */
async function routeOf(
  { from, until }: ChangeRange,
  { heads, events }: Pick<ChangesDeps, 'heads' | 'events'>,
): Promise<readonly ServedPosition[]> {
  const route = heads.after(from, until)
  const hasNotAdvanced = compareHeads(until, from) <= 0 || until.head.hash === from.head.hash
  if (route.length > 0 || hasNotAdvanced) return route

  // The cursor is later than all heads that this gateway has served. It usually comes from a gateway group
  // that is ahead, and there is nothing to report. But if the path to `until` adds a block, the cursor is on
  // another branch, because the chain reorged to a shorter one before this gateway started. Report `until` in
  // that case.
  const path = await events.findMove(from, until)
  const addsBlock = path && reportedBlocks(path).blocks.some(({ isRemoved }) => !isRemoved)
  return addsBlock ? [until] : []
}

/**
 * Returns the hashes of the blocks that became the head, or undefined if the path to a later head is unknown.
 */
export async function blockChanges(
  { from, until }: ChangeRange,
  { heads, events }: ChangesDeps,
): Promise<Changes | undefined> {
  const texts: string[] = []
  let end = from
  for (const next of await routeOf({ from, until }, { heads, events })) {
    const path = await events.findMove(end, next)
    if (path === undefined) return undefined

    texts.push(...reportedBlocks(path).heads.map(({ hash }) => JSON.stringify(hash)))
    end = next
  }
  return { texts, end }
}

/**
 * Returns the logs that were added or removed, or undefined if the path to a later head is unknown or a
 * removed block cannot be read.
 *
 * @throws RpcFailure
 */
export async function logChanges(
  { from, until }: ChangeRange,
  wanted: { readonly criteria: LogCriteria; readonly decoded: NewLogsCriteria },
  { heads, events, request, sharedLogs }: ChangesDeps,
  { signal, callerKey }: Caller,
): Promise<Changes | undefined> {
  const texts: string[] = []
  let characters = 0
  let end = from
  let unread: Step[] = []
  let pattern: Pattern | undefined

  const route = await routeOf({ from, until }, { heads, events })
  for (const next of route) {
    const path = await events.findMove(end, next)
    if (path === undefined) return undefined

    // Collect the blocks of several heads, until they fill a batch or the route ends.
    unread.push(...stepsOf(reportedBlocks(path).blocks, { from: end, until: next }, wanted.decoded))
    end = next
    if (unread.length < BLOCKS_PER_BATCH && next !== route.at(-1)) continue

    for (; unread.length > 0; unread = unread.slice(BLOCKS_PER_BATCH)) {
      // Ask a replica for the blocks whose logs this gateway lacks.
      const batch = unread
        .slice(0, BLOCKS_PER_BATCH)
        .map((step) => ({ step, logs: sharedLogs.find(step.block) }))
      const lacking = batch.filter(({ logs }) => logs === undefined).map(({ step }) => step)
      const source = { request: (body: Uint8Array) => request(body, signal, callerKey), signal }
      const lists = lacking.length === 0 ? [] : await readLogs(lacking, wanted.criteria, source)
      if (lists === undefined) return undefined

      let listed = 0
      for (const { step, logs } of batch) {
        const list =
          logs === undefined
            ? (lists[listed++] as string)
            : await sharedLogs.select(logs, (pattern ??= patternOf(wanted.decoded)), step)
        if (list !== '') texts.push(list)
        characters += list.length

        // End a response that has become too large, at the first block from which the next poll can continue.
        const cursor = step.end
        if (characters > RESPONSE_CHARACTERS_MAX && cursor !== undefined) return { texts, end: cursor }
      }
    }
  }

  return { texts, end }
}

/**
 * A block change with the cursor for the next poll if the response ends at this block. `end` is undefined if
 * it may not end here.
 */
type Step = BlockChange & { readonly end: ServedPosition | undefined }

/** Selects the block changes between two heads that are within a filter's bounds, and adds a cursor to each. */
function stepsOf(
  changes: readonly BlockChange[],
  { from, until }: ChangeRange,
  { fromBlock = 0, toBlock = Number.POSITIVE_INFINITY }: Pick<NewLogsCriteria, 'fromBlock' | 'toBlock'>,
): Step[] {
  const reported = changes.filter(({ block }) => block.number >= fromBlock && block.number <= toBlock)
  const last = reported.at(-1)
  return reported.map((change) => ({ ...change, end: change === last ? until : cursorWithin(from, change) }))
}

/**
 * Returns a cursor at a block inside the path between two heads. Such a path may span thousands of blocks,
 * for example those from before this gateway started.
 *
 * Returns undefined for a removed block, and for one at or below the height of `start`. A cursor keeps the
 * feed position of `start`, so a poll that continued from such a block would go back along the old branch.
 */
function cursorWithin(start: ServedPosition, { block, isRemoved }: BlockChange): ServedPosition | undefined {
  return isRemoved || block.number <= start.head.number ? undefined : { ...start, head: block }
}
