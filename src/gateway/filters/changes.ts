/**
 * Computes the result of `eth_getFilterChanges`: what has changed since a filter's last poll. No changes are
 * buffered per filter. Blocks are derived from the history of served heads, and logs from those blocks.
 * Pending transactions come from one list that all filters share.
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
import type { NewLogsCriteria } from '#ethereum/rpc/decode/subscription.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { type LogCriteria, readLogs } from './read-logs.ts'
import type { ServedHeads } from './served-heads.ts'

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
}

/**
 * Lists the heads to report. A cursor above all of them comes from a gateway group that is ahead, unless it is on
 * another branch: then a reorg to a shorter one has happened before this gateway started.
 */
async function routeOf(
  { from, until }: ChangeRange,
  { heads, events }: Pick<ChangesDeps, 'heads' | 'events'>,
): Promise<readonly ServedPosition[]> {
  const route = heads.after(from, until)
  if (route.length > 0 || compareHeads(until, from) <= 0 || until.head.hash === from.head.hash) return route
  const path = await events.findMove(from, until)
  return path && reportedBlocks(path).blocks.some(({ isRemoved }) => !isRemoved) ? [until] : []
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
  wanted: { readonly criteria: LogCriteria; readonly bounds: Pick<NewLogsCriteria, 'fromBlock' | 'toBlock'> },
  { heads, events, request }: ChangesDeps,
  { signal, callerKey }: Caller,
): Promise<Changes | undefined> {
  const { fromBlock = 0, toBlock = Number.POSITIVE_INFINITY } = wanted.bounds
  const texts: string[] = []
  let characters = 0
  let end = from
  let blocks: Step[] = []
  const route = await routeOf({ from, until }, { heads, events })
  for (const next of route) {
    const path = await events.findMove(end, next)
    if (path === undefined) return undefined
    const reported = reportedBlocks(path).blocks.filter(
      ({ block }) => block.number >= fromBlock && block.number <= toBlock,
    )
    const start = end
    blocks.push(
      ...reported.map((change) => ({
        ...change,
        end: change === reported.at(-1) ? next : within(start, change),
      })),
    )
    end = next
    if (blocks.length < BLOCKS_PER_BATCH && next !== route.at(-1)) continue
    for (; blocks.length > 0; blocks = blocks.slice(BLOCKS_PER_BATCH)) {
      const lists = await readLogs(blocks.slice(0, BLOCKS_PER_BATCH), wanted.criteria, {
        request: (body) => request(body, signal, callerKey),
        signal,
      })
      if (lists === undefined) return undefined
      for (const [i, list] of lists.entries()) {
        if (list !== '') texts.push(list)
        characters += list.length
        const cut = blocks[i]?.end
        if (characters > RESPONSE_CHARACTERS_MAX && cut !== undefined) return { texts, end: cut }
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

/**
 * Returns a cursor inside the path between two heads, which may span thousands of blocks, such as those from
 * before this gateway started. A response never ends at or below the path's starting height, because the next
 * one would go back along the old branch.
 */
function within(start: ServedPosition, { block, isRemoved }: BlockChange): ServedPosition | undefined {
  return isRemoved || block.number <= start.head.number ? undefined : { ...start, head: block }
}
