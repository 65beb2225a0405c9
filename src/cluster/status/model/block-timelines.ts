/**
 * Block timelines for the dashboard: when each block reached the node, the feed, each replica and the served
 * head.
 *
 * The module does no I/O. Its caller passes in these events from the reports that the members send
 * periodically. Blocks are keyed by hash, so a reorg yields two blocks with the same number. An event of an
 * unknown block is ignored, because the next report repeats it.
 */
import type { BlockTimeline } from '#cluster/status/contract.ts'
import { medianMs } from '#ethereum/chain/header/timestamps.ts'

/** Number of blocks retained. The page shows fewer. */
export const TIMELINES_MAX = 40

export interface ObservedBlock {
  readonly number: number
  readonly hash: string
  readonly parent: string
  readonly transactions: number | null
  /** The header's timestamp in Unix milliseconds; null if only the block's frame is known. */
  readonly timestampMs: number | null
}

interface TrackedBlock extends ObservedBlock {
  transactions: number | null
  timestampMs: number | null
  firstSeenAt: number
  published: BlockTimeline['published']
  applied: Record<string, number>
  servedAt: number | null
  /** True if the block was ever on the served chain. */
  wasCanonical: boolean
  replaced: boolean
}

export interface BlockTimelines {
  /** Records that a master has seen the block. The earliest report sets `firstSeenAt`. */
  observe(block: ObservedBlock, atMs: number): void
  /** Sets the served head. @returns the number of blocks that this reorged out */
  setHead(hash: string): number
  published(hash: string, frame: NonNullable<BlockTimeline['published']>): void
  /**
   * Records that a replica has applied the block and its ancestors.
   *
   * @param oldest the hash of the oldest block in the gateway's report that this event comes from. Earlier
   *   blocks are left unchanged, because that report does not show when they were applied.
   */
  applied(hash: string, replica: string, atMs: number, oldest?: string): void
  /** Records that the served head has reached the block and its ancestors. `oldest` is as in `applied`. */
  served(hash: string, atMs: number, oldest?: string): void
  /** Returns true for the served head and its ancestors. */
  isCanonical(hash: string): boolean
  /**
   * Returns the median block time from header timestamps, which stays correct while a node imports many
   * blocks at once.
   */
  headerBlockTimeMs(): number | null
  /** Returns the timelines of all retained blocks, oldest first. */
  list(): readonly BlockTimeline[]
}

export function createBlockTimelines(): BlockTimelines {
  const blocks = new Map<string, TrackedBlock>()
  let servedHead: string | undefined

  /** Yields the block and its known ancestors, newest first. The count guards against a cycle of parent hashes. */
  function* chain(hash: string): Generator<TrackedBlock> {
    let block = blocks.get(hash)
    for (let i = 0; block !== undefined && i < blocks.size; i++) {
      yield block
      block = blocks.get(block.parent)
    }
  }

  /** Returns the block and its known ancestors down to the height of the block `oldest`, or all if that is unknown. */
  const downTo = (hash: string, oldest = '') =>
    [...chain(hash)].filter((block, i) => i === 0 || block.number >= (blocks.get(oldest)?.number ?? 0))

  const sorted = (): TrackedBlock[] =>
    [...blocks.values()].sort((a, b) => a.firstSeenAt - b.firstSeenAt || a.number - b.number)

  const dropOldest = (): void => {
    for (const { hash } of sorted().slice(0, -TIMELINES_MAX)) blocks.delete(hash)
  }

  return {
    observe(block, atMs) {
      const tracked = blocks.get(block.hash) ?? {
        ...block,
        firstSeenAt: atMs,
        published: null,
        applied: {},
        servedAt: null,
        wasCanonical: false,
        replaced: false,
      }
      tracked.transactions ??= block.transactions
      tracked.timestampMs ??= block.timestampMs
      blocks.set(block.hash, tracked)

      // Update the ancestors too, because the node must have had them no later than this block.
      for (const each of chain(block.hash)) each.firstSeenAt = Math.min(each.firstSeenAt, atMs)
      dropOldest()
    },

    setHead(hash) {
      if (hash === servedHead || !blocks.has(hash)) return 0
      servedHead = hash

      const canonical = new Set(chain(hash))
      const lowest = Math.min(...[...canonical].map(({ number }) => number))
      let replaced = 0
      for (const block of blocks.values()) {
        // Skip blocks below a missing ancestor, because it is unknown whether they are on the head's chain.
        if (block.number < lowest - 1) continue

        const isOnChain = canonical.has(block)
        if (!isOnChain && block.wasCanonical && !block.replaced) replaced++
        block.wasCanonical ||= isOnChain
        block.replaced = block.wasCanonical && !isOnChain
      }
      return replaced
    },

    published(hash, frame) {
      const block = blocks.get(hash)
      if (block !== undefined && frame.at < (block.published?.at ?? Infinity)) block.published = frame
    },

    applied(hash, replica, atMs, oldest) {
      for (const block of downTo(hash, oldest))
        block.applied[replica] = Math.min(block.applied[replica] ?? atMs, atMs)
    },

    served(hash, atMs, oldest) {
      for (const block of downTo(hash, oldest)) block.servedAt = Math.min(block.servedAt ?? atMs, atMs)
    },

    isCanonical: (hash) => blocks.get(hash)?.wasCanonical === true && blocks.get(hash)?.replaced === false,

    headerBlockTimeMs: () =>
      medianMs(
        [...blocks.values()].flatMap(({ timestampMs, parent }) => {
          const parentAt = blocks.get(parent)?.timestampMs ?? null
          return timestampMs === null || parentAt === null ? [] : timestampMs - parentAt
        }),
      ),

    list: () => sorted().map(toTimeline),
  }
}

function toTimeline({
  parent: _,
  wasCanonical: __,
  timestampMs: ___,
  ...block
}: TrackedBlock): BlockTimeline {
  return { ...block, applied: { ...block.applied } }
}
