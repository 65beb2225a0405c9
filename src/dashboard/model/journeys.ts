/**
 * Block timelines: when each block reached the execution client, the feed, each replica and the served head.
 *
 * The module does no I/O; each source reports its events with their times. Blocks are keyed by hash, so a
 * reorg yields two blocks with the same number. Reports may arrive in any order, and those that precede their
 * block are buffered.
 */
import type { BlockJourney } from '#dashboard/contract.ts'
import { medianMs } from '#chain/header/timestamps.ts'

/** Number of blocks retained. The page shows fewer. */
export const JOURNEYS_MAX = 40
const EARLY_MAX = 64

export interface HeardBlock {
  readonly number: number
  readonly hash: string
  readonly parent: string
  readonly transactions: number | null
  /** The header's timestamp in Unix milliseconds; null if only the feed has reported the block. */
  readonly stampedAt: number | null
}

interface Journey extends HeardBlock {
  transactions: number | null
  stampedAt: number | null
  bornAt: number
  published: BlockJourney['published']
  applied: Record<string, number>
  servedAt: number | null
  /** True if the block was ever on the execution client's canonical chain. */
  wasCanonical: boolean
  replaced: boolean
}

export interface Journeys {
  /** Records that a source has seen the block. The earliest report sets `firstSeenAt`. */
  heard(block: HeardBlock, atMs: number): void
  /** Records that the execution client already had the block at `atMs`. */
  born(hash: string, atMs: number): void
  /** Sets the execution client's head. @returns the number of blocks that this reorged out */
  headIs(hash: string): number
  published(hash: string, frame: NonNullable<BlockJourney['published']>): void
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
  stampedGapMs(): number | null
  /** Returns the execution client's current head. */
  newest(): BlockJourney | undefined
  /** Oldest first. */
  list(): readonly BlockJourney[]
}

export function createJourneys(): Journeys {
  const blocks = new Map<string, Journey>()
  /** Members repeat their head with each heartbeat, so only the first report of each kind is kept. */
  const early = new Map<string, Map<string, (block: Journey) => void>>()
  let newest: string | undefined

  /** Yields the block and its known ancestors, newest first. */
  function* chain(hash: string): Generator<Journey> {
    for (let at = blocks.get(hash); at !== undefined; at = blocks.get(at.parent)) yield at
  }
  const tell = (hash: string, kind: string, news: (block: Journey) => void): void => {
    const block = blocks.get(hash)
    if (block !== undefined) return news(block)
    const reports = early.get(hash) ?? new Map<string, typeof news>()
    if (!reports.has(kind)) early.set(hash, reports.set(kind, news))
    for (const [first] of early) if (early.size > EARLY_MAX) early.delete(first)
  }
  const forget = (): void => {
    for (const [hash] of blocks) if (blocks.size > JOURNEYS_MAX) blocks.delete(hash)
  }

  return {
    heard(block, atMs) {
      const known = blocks.get(block.hash)
      if (known !== undefined) {
        known.bornAt = Math.min(known.bornAt, atMs)
        known.transactions ??= block.transactions
        known.stampedAt ??= block.stampedAt
        return
      }
      const journey: Journey = {
        ...{ ...block, bornAt: atMs, published: null, applied: {}, servedAt: null },
        ...{ wasCanonical: false, replaced: false },
      }
      blocks.set(block.hash, journey)
      for (const news of early.get(block.hash)?.values() ?? []) news(journey)
      early.delete(block.hash)
      forget()
    },
    born: (hash, atMs) => tell(hash, 'born', (block) => (block.bornAt = Math.min(block.bornAt, atMs))),
    headIs(hash) {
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
    published: (hash, frame) => tell(hash, 'published', (block) => (block.published ??= frame)),
    applied: (hash, replica, atMs) =>
      tell(hash, `applied ${replica}`, () => {
        for (const block of chain(hash)) {
          if (block.applied[replica] !== undefined) break
          block.applied[replica] = atMs
        }
      }),
    served: (hash, atMs) =>
      tell(hash, 'served', () => {
        for (const block of chain(hash)) {
          if (block.servedAt !== null) break
          block.servedAt = atMs
        }
      }),
    isCanonical: (hash) => blocks.get(hash)?.wasCanonical === true && blocks.get(hash)?.replaced === false,
    stampedGapMs: () =>
      medianMs(
        [...blocks.values()].flatMap(({ stampedAt, parent }) => {
          const parentAt = blocks.get(parent)?.stampedAt ?? null
          return stampedAt === null || parentAt === null ? [] : stampedAt - parentAt
        }),
      ),
    newest: () => (newest === undefined ? undefined : blocks.get(newest)),
    list: () => [...blocks.values()].map(shown),
  }
}

function shown({ parent: _, wasCanonical: __, stampedAt: ___, ...block }: Journey): BlockJourney {
  return { ...block, applied: { ...block.applied } }
}
