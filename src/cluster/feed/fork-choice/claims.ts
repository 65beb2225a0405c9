/**
 * Claims decide which master publishes a block (docs/internals/fork-choice.md#publishing-once).
 *
 * Masters take turns by rank. The master of rank 0 publishes a block's frame at once. One of rank r waits for
 * r grace periods, each long enough for an append to be read back, and publishes the frame only if it is
 * still missing. A claim is a master's announcement on the feed that it is about to publish a block. The
 * first master to claim a block gets rank 0 for it.
 *
 * Claims never affect the head. A lost or forgotten claim costs only a grace period or a duplicate frame, so
 * a master does not save claims across a restart.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { isHealFrame } from '#ethereum/chain/block/frame.ts'
import type { FeedRecord } from '#cluster/feed/records/records.ts'
import type { FeedMachine } from './machine.ts'
import { type Candidate, QUEUED_FRAMES, type Turn } from './publish-queue.ts'

/**
 * Maximum number of remembered claims, which is enough for four masters whose publish queues are full, at
 * five blocks a second. The oldest claim is forgotten first.
 */
const CLAIMS_MAX = 4 * blocksLasting(QUEUED_FRAMES.minMs)

/** Tracks the first claim of each recent block, and derives from it this master's rank for that block. */
export class Claims {
  readonly #self: string
  readonly #hasRules: (id: string) => boolean
  /** The first master that claimed each block, oldest claim first. */
  readonly #claimants = new Map<BlockHash, string>()
  /** The masters whose latest heartbeat has `usesClaims`. */
  readonly #supporters = new Set<string>()

  /**
   * @param hasRules returns whether a master has trusted rules, which means that it can execute the chain's
   *   current blocks with a rule set that is known to be right
   */
  constructor(self: string, hasRules: (id: string) => boolean) {
    this.#self = self
    this.#hasRules = hasRules
  }

  /** Processes a record. The caller must leave out the records of a master's earlier runs. */
  step({ producer, body }: FeedRecord): void {
    if (body.kind === 'heartbeat') {
      if (body.usesClaims) this.#supporters.add(producer)
      else this.#supporters.delete(producer)
    }
    if (body.kind !== 'headEvent') return

    for (const hash of body.claims ?? []) {
      if (!this.#claimants.has(hash)) this.#claimants.set(hash, producer)
      if (this.#claimants.size > CLAIMS_MAX)
        this.#claimants.delete(this.#claimants.keys().next().value as BlockHash)
    }
  }

  /** Forgets the producers for which `isKept` returns false. */
  keepProducers(isKept: (producer: string) => boolean): void {
    for (const id of this.#supporters) if (!isKept(id)) this.#supporters.delete(id)
  }

  /**
   * Returns this master's rank for a frame and whether it may claim the block, or undefined until the feed
   * has a record from this master.
   *
   * The default rank is the master's place in the publishing order. The first case that applies decides:
   * 1. Claims are not in use: the default rank.
   * 2. Another master has a claim that counts: that master moves to the front of the order.
   * 3. This master has no competitor, or its claim would not count: the default rank.
   * 4. The frame was derived without trusted rules, which a serving master has: it gains nothing from a claim.
   * 5. This master was the first to claim the block: rank 0.
   * 6. Otherwise the default rank. The master may claim the block if it has neither a claim nor a frame yet.
   *
   * A master is serving if its latest heartbeat has that phase.
   */
  turn({ block, level, withoutRules }: Candidate, machine: FeedMachine): Turn | undefined {
    const self = this.#self
    const order = machine.publishingOrder(self, this.#hasRules)
    const rank = order.indexOf(self)
    if (rank === -1) return undefined

    // Ignore claims while a serving master runs an older release, which publishes by rank whatever is claimed. Also
    // ignore them for a frame that heals a gap, because only one master at a time heals.
    const serving = order.filter((id) => machine.isServing(id))
    const hasOlderRelease = serving.some((id) => !this.#supporters.has(id))
    if (hasOlderRelease || isHealFrame(level)) return { rank }

    // Only the claims of serving masters count, and if some of them have trusted rules, only theirs.
    const trusted = serving.filter(this.#hasRules)
    const eligible = trusted.length > 0 ? trusted : serving

    // Another master's claim moves that master to the front. If it was behind this one, this one loses a place.
    const claimant = this.#claimants.get(block.hash)
    if (claimant !== undefined && claimant !== self && eligible.includes(claimant)) {
      const isOvertaken = order.indexOf(claimant) > rank
      return { rank: isOvertaken ? rank + 1 : rank }
    }

    // Keep the rank from the publishing order if no other master could claim the block, or if this master's
    // claim would not count.
    if (eligible.length < 2 || !eligible.includes(self)) return { rank }

    // Do not claim a frame that was derived without trusted rules, because it must not overtake a frame with them.
    if (withoutRules && trusted.length > 0) {
      // An earlier claim of this master has moved each master ahead of it back by one place. Move back too,
      // so as to stay behind them.
      const hasDelayedOthers = claimant === self && rank > 0
      return { rank: hasDelayedOthers ? rank + 1 : rank }
    }

    if (claimant === self) return { rank: 0 }
    return { rank, isClaimable: claimant === undefined && !machine.hasCompleteFrame(block) }
  }
}
