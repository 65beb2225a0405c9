/**
 * Computes the result of `eth_getFilterChanges`: what has changed since a filter's last poll. No changes are
 * buffered per filter. Blocks are derived from the history of served heads, and logs from those blocks.
 * Pending transactions come from one list that all filters share.
 */
import type { ChainEvents } from '#rpc/subscriptions/chain-events.ts'
import type { AskBody } from '#rpc/subscriptions/read-block.ts'
import type { Asker } from '#link/requests.ts'
import { type BlockChange, type ServedPlace, toldOf } from '#rpc/subscriptions/machine/served-move.ts'
import type { DeliveredLogs } from '#rpc/decode/subscription.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { type LogWishes, readLogs } from './read-logs.ts'
import type { ServedHeads } from './served-heads.ts'

export const ANSWER_CHARACTERS_MAX = gatewayLimits.filterChangesBytesMax.value
/** Blocks whose logs are requested in one batch. */
const BLOCKS_AT_ONCE = 64

export interface Changes {
  /** JSON fragments, each with one element or with several comma-separated elements. */
  readonly texts: readonly string[]
  /** The position from which the next poll continues. */
  readonly end: ServedPlace
  /** The pending transactions that remain for the next poll. */
  readonly left?: readonly { readonly atMs: number }[]
}

/** The range from the end of the last response to the head of this request. */
type Stretch = Readonly<Record<'from' | 'until', ServedPlace>>

export interface ChangesParts {
  readonly heads: ServedHeads
  readonly events: Pick<ChainEvents, 'way'>
  readonly ask: AskBody
}

/**
 * Returns the hashes of the blocks that became the head, or undefined if the path to a later head is unknown.
 */
export async function blockChanges(
  { from, until }: Stretch,
  { heads, events }: ChangesParts,
): Promise<Changes | undefined> {
  const texts: string[] = []
  let end = from
  for (const next of heads.after(from, until)) {
    const way = await events.way(end, next)
    if (way === undefined) return undefined
    texts.push(...toldOf(way).heads.map(({ hash }) => JSON.stringify(hash)))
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
  { from, until }: Stretch,
  wanted: { readonly wishes: LogWishes; readonly bounds: Pick<DeliveredLogs, 'fromBlock' | 'toBlock'> },
  { heads, events, ask }: ChangesParts,
  { signal, client }: Asker,
): Promise<Changes | undefined> {
  const { fromBlock = 0, toBlock = Number.POSITIVE_INFINITY } = wanted.bounds
  const texts: string[] = []
  let characters = 0
  let end = from
  let blocks: Step[] = []
  const route = heads.after(from, until)
  for (const next of route) {
    const way = await events.way(end, next)
    if (way === undefined) return undefined
    const told = toldOf(way).blocks.filter(
      ({ block }) => block.number >= fromBlock && block.number <= toBlock,
    )
    const start = end
    blocks.push(
      ...told.map((change) => ({ ...change, end: change === told.at(-1) ? next : within(start, change) })),
    )
    end = next
    if (blocks.length < BLOCKS_AT_ONCE && next !== route.at(-1)) continue
    for (; blocks.length > 0; blocks = blocks.slice(BLOCKS_AT_ONCE)) {
      const lists = await readLogs(blocks.slice(0, BLOCKS_AT_ONCE), wanted.wishes, {
        ask: (body) => ask(body, signal, client),
        signal,
      })
      if (lists === undefined) return undefined
      for (const [i, list] of lists.entries()) {
        if (list !== '') texts.push(list)
        characters += list.length
        const cut = blocks[i]?.end
        if (characters > ANSWER_CHARACTERS_MAX && cut !== undefined) return { texts, end: cut }
      }
    }
  }
  return { texts, end }
}

/**
 * A block change with the cursor for the next poll if the response ends at this block. `end` is undefined if
 * it may not end here.
 */
type Step = BlockChange & { readonly end: ServedPlace | undefined }

/**
 * Returns a cursor inside the path between two heads, which may span thousands of blocks, such as those from
 * before this gateway started. A response never ends at or below the path's starting height, because the next
 * one would go back along the old branch.
 */
function within({ position, head }: ServedPlace, { block, isRemoved }: BlockChange): ServedPlace | undefined {
  return isRemoved || block.number <= head.number ? undefined : { position, head: block }
}
