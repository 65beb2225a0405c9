/**
 * What has changed for the reader of a filter since its last answer. Nothing is kept per filter. Blocks
 * follow from the moves of the served head, logs from those blocks. Transactions come from one list that the
 * gateway keeps for all filters.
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
/** Blocks that one body asks for. */
const BLOCKS_AT_ONCE = 64

export interface Changes {
  /** JSON texts, each of one element or of several with commas between them. */
  readonly texts: readonly string[]
  /** Where the next answer begins. */
  readonly end: ServedPlace
  /** The pending transactions from the first one that is left for the next answer. */
  readonly left?: readonly { readonly atMs: number }[]
}

/** From the end of the last answer to the head of this request. */
type Stretch = Readonly<Record<'from' | 'until', ServedPlace>>

export interface ChangesParts {
  readonly heads: ServedHeads
  readonly events: Pick<ChainEvents, 'way'>
  readonly ask: AskBody
}

/** Hashes of the blocks that became the head. Undefined if the way to a later head is unknown. */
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
 * Logs that were added or removed. Undefined as above, or if a removed block cannot be read.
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

/** `end` is where the next answer begins if this one ends with that block; undefined if it may not end there. */
type Step = BlockChange & { readonly end: ServedPlace | undefined }

/**
 * One way may have thousands of blocks, such as those from before this gateway's start. An answer does not end at
 * the height of the way's start or below, because the next one would lead back along the old branch.
 */
function within({ position, head }: ServedPlace, { block, isRemoved }: BlockChange): ServedPlace | undefined {
  return isRemoved || block.number <= head.number ? undefined : { position, head: block }
}
