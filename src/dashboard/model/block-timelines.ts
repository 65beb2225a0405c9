/**
 * Block timelines: when each block reached the execution client, the feed, each replica and the served head.
 *
 * The module does no I/O; each source reports its events with their times. Blocks are keyed by hash, so a
 * reorg yields two blocks with the same number. Reports may arrive in any order, and those that precede their
 * block are buffered.
 */
import type { BlockTimeline } from '#dashboard/contract.ts'
import { medianMs } from '#chain/header/timestamps.ts'

/** Number of blocks retained. The page shows fewer. */
export const TIMELINES_MAX = 40
const EARLY_MAX = 64

export interface ObservedBlock {
  readonly number: number
  readonly hash: string
  readonly parent: string
  readonly transactions: number | null
  /** The header's timestamp in Unix milliseconds; null if only the feed has reported the block. */
  readonly timestampMs: number | null
}

interface TrackedBlock extends ObservedBlock {
  transactions: number | null
  timestampMs: number | null
  firstSeenAt: number
  published: BlockTimeline['published']
  applied: Record<string, number>
  servedAt: number | null
  /** True if the block was ever on the execution client's canonical chain. */
  wasCanonical: boolean
  replaced: boolean
}

export interface BlockTimelines {
  /** Records that a source has seen the block. The earliest report sets `firstSeenAt`. */
  observe(block: ObservedBlock, atMs: number): void
  /** Records that the execution client already had the block at `atMs`. */
  seenByClient(hash: string, atMs: number): void
  /** Sets the execution client's head. @returns the number of blocks that this reorged out */
  setHead(hash: string): number
  published(hash: string, frame: NonNullable<BlockTimeline['published']>): void
  /** Records that a replica has applied the block and its ancestors. */
  applied(hash: string, replica: string, atMs: number): void
  /** Records that the served head has reached the block and its ancestors. */
  served(hash: string, atMs: number): void
  /** Returns true for the execution client's head and its ancestors. */
  isCanonical(hash: string): boolean
  /**
   * Returns the median block time from header timestamps, which stays correct while a node imports many
   * blocks at once.
   */
  headerBlockTimeMs(): number | null
  /** Returns the execution client's current head. */
  newest(): BlockTimeline | undefined
  /** Oldest first. */
  list(): readonly BlockTimeline[]
}

export function createBlockTimelines(): BlockTimelines {
  const blocks = new Map<string, TrackedBlock>()
  /** Members repeat their head with each heartbeat, so only the first report of each kind is kept. */
  const early = new Map<string, Map<string, (block: TrackedBlock) => void>>()
  let newest: string | undefined

  /** Yields the block and its known ancestors, newest first. */
  function* chain(hash: string): Generator<TrackedBlock> {
    for (let at = blocks.get(hash); at !== undefined; at = blocks.get(at.parent)) yield at
  }
  const applyOrBuffer = (hash: string, kind: string, update: (block: TrackedBlock) => void): void => {
    const block = blocks.get(hash)
    if (block !== undefined) return update(block)
    const reports = early.get(hash) ?? new Map<string, typeof update>()
    if (!reports.has(kind)) early.set(hash, reports.set(kind, update))
    for (const [first] of early) if (early.size > EARLY_MAX) early.delete(first)
  }
  const forget = (): void => {
    for (const [hash] of blocks) if (blocks.size > TIMELINES_MAX) blocks.delete(hash)
  }

  return {
    observe(block, atMs) {
      const known = blocks.get(block.hash)
      if (known !== undefined) {
        known.firstSeenAt = Math.min(known.firstSeenAt, atMs)
        known.transactions ??= block.transactions
        known.timestampMs ??= block.timestampMs
        return
      }
      const tracked: TrackedBlock = {
        ...block,
        firstSeenAt: atMs,
        published: null,
        applied: {},
        servedAt: null,
        wasCanonical: false,
        replaced: false,
      }
      blocks.set(block.hash, tracked)
      for (const update of early.get(block.hash)?.values() ?? []) update(tracked)
      early.delete(block.hash)
      forget()
    },
    seenByClient: (hash, atMs) =>
      applyOrBuffer(hash, 'firstSeen', (block) => (block.firstSeenAt = Math.min(block.firstSeenAt, atMs))),
    setHead(hash) {
      if (hash === newest || !blocks.has(hash)) return 0
      newest = hash
      const canonical = new Set(chain(hash))
      const lowest = Math.min(...[...canonical].map(({ number }) => number))
      let replaced = 0
      for (const block of blocks.values()) {
        if (block.number < lowest - 1) continue // below a gap, the chain is unknown
        const isIn = canonical.has(block)
        if (!isIn && block.wasCanonical && !block.replaced) replaced++
        block.wasCanonical ||= isIn
        block.replaced = block.wasCanonical && !isIn
      }
      return replaced
    },
    published: (hash, frame) => applyOrBuffer(hash, 'published', (block) => (block.published ??= frame)),
    applied: (hash, replica, atMs) =>
      applyOrBuffer(hash, `applied ${replica}`, () => {
        for (const block of chain(hash)) {
          if (block.applied[replica] !== undefined) break
          block.applied[replica] = atMs
        }
      }),
    served: (hash, atMs) =>
      applyOrBuffer(hash, 'served', () => {
        for (const block of chain(hash)) {
          if (block.servedAt !== null) break
          block.servedAt = atMs
        }
      }),
    isCanonical: (hash) => blocks.get(hash)?.wasCanonical === true && blocks.get(hash)?.replaced === false,
    headerBlockTimeMs: () =>
      medianMs(
        [...blocks.values()].flatMap(({ timestampMs, parent }) => {
          const parentAt = blocks.get(parent)?.timestampMs ?? null
          return timestampMs === null || parentAt === null ? [] : timestampMs - parentAt
        }),
      ),
    newest: () => (newest === undefined ? undefined : blocks.get(newest)),
    list: () => [...blocks.values()].map(toTimeline),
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
