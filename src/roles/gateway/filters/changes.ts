/**
 * What has changed for the reader of a filter since its last answer. Nothing is kept per filter. Blocks
 * follow from the moves of the served head, logs from those blocks. Transactions come from one list that the
 * gateway keeps for all filters.
 */
import type { ChainEvents } from '#events/chain-events.ts'
import type { AskBody } from '#events/read-block.ts'
import type { Asker } from '#link/requests.ts'
import { type BlockChange, type ServedPlace, toldOf } from '#protocol/subscriptions/served-move.ts'
import type { DeliveredLogs } from '#rpc/decode/subscription.ts'
import { gatewayLimits } from '#roles/gateway/limits.ts'
import { type LogWishes, readLogs } from './read-logs.ts'
import type { ServedHeads } from './served-heads.ts'

const ANSWER_CHARACTERS_MAX = gatewayLimits.filterChangesBytesMax.value
/** Blocks that one body asks for. */
const BLOCKS_AT_ONCE = 64

export interface Changes {
  /** JSON texts, each of one element or of several with commas between them. */
  readonly texts: readonly string[]
  /** Where the next answer begins. */
  readonly end: ServedPlace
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
  let blocks: BlockChange[] = []
  const route = heads.after(from, until)
  for (const next of route) {
    const way = await events.way(end, next)
    if (way === undefined) return undefined
    blocks.push(
      ...toldOf(way).blocks.filter(({ block }) => block.number >= fromBlock && block.number <= toBlock),
    )
    const { position, head } = end
    end = next
    if (blocks.length < BLOCKS_AT_ONCE && next !== route.at(-1)) continue
    for (; blocks.length > 0; blocks = blocks.slice(BLOCKS_AT_ONCE)) {
      const lists = await readLogs(blocks.slice(0, BLOCKS_AT_ONCE), wanted.wishes, {
        ask: (body) => ask(body, signal, client),
        signal,
      })
      if (lists === undefined) return undefined
      texts.push(...lists)
      characters += lists.reduce((sum, { length }) => sum + length, 0)
      // One way may have thousands of blocks, such as those from before this gateway's start.
      const last = blocks.length > BLOCKS_AT_ONCE ? blocks[BLOCKS_AT_ONCE - 1] : undefined
      // Not at the height of the way's start or below: the next answer would lead back along the old branch.
      if (characters > ANSWER_CHARACTERS_MAX && last?.isRemoved === false && last.block.number > head.number)
        return { texts, end: { position, head: last.block } }
    }
    if (characters > ANSWER_CHARACTERS_MAX) break
  }
  return { texts, end }
}
