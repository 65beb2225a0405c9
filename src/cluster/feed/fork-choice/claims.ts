/**
 * Claims decide which master publishes a block: the one whose claim is first on the feed
 * (docs/internals/fork-choice.md#publishing-once). They only reorder the ranking for that block, and never affect the
 * head. A lost or forgotten claim costs a grace period or a duplicate frame, so checkpoints omit them.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { isHealFrame } from '#ethereum/chain/block/frame.ts'
import type { FeedRecord } from '#cluster/feed/records/records.ts'
import type { FeedMachine } from './machine.ts'
import { type Candidate, FRAMES_MAX, type Turn } from './publish-queue.ts'

/**
 * Maximum number of remembered claims, which is enough for the full queues of several masters. The oldest is
 * forgotten first.
 */
const CLAIMS_MAX = 4 * FRAMES_MAX

/** Tracks the first claim of each recent block, and derives from it this master's rank for that block. */
export class Claims {
  readonly #self: string
  readonly #hasRules: (id: string) => boolean
  /** The first master that claimed each block, oldest claim first. */
  readonly #claimants = new Map<BlockHash, string>()
  /** The masters whose latest heartbeat has `usesClaims`. */
  readonly #supporters = new Set<string>()

  /** @param hasRules returns whether a master has trusted rules */
  constructor(self: string, hasRules: (id: string) => boolean) {
    this.#self = self
    this.#hasRules = hasRules
  }

  /** Processes a record from a master's current incarnation. */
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
   * Returns this master's rank for a frame and whether it may claim the block, or undefined while it has no
   * rank.
   */
  turn({ block, level, withoutRules }: Candidate, machine: FeedMachine): Turn | undefined {
    const self = this.#self
    const order = machine.publishingOrder(self, this.#hasRules)
    const rank = order.indexOf(self)
    if (rank === -1) return undefined

    // Ignore claims while a serving master runs an older release, which publishes by rank whatever is claimed. Also
    // ignore them for a frame that heals a gap, because only one master at a time heals.
    const serving = order.filter((id) => machine.isServing(id))
    if (serving.some((id) => !this.#supporters.has(id)) || isHealFrame(level)) return { rank }

    // Only the claims of serving masters count, and if some of them have trusted rules, only theirs.
    const trusted = serving.filter(this.#hasRules)
    const eligible = trusted.length > 0 ? trusted : serving

    // Another master's claim moves it to the front, which sets this master back by one if it was ranked ahead.
    const claimant = this.#claimants.get(block.hash)
    if (claimant !== undefined && claimant !== self && eligible.includes(claimant))
      return { rank: order.indexOf(claimant) > rank ? rank + 1 : rank }

    // Keep the plain rank if no other master could claim the block, or if this master's claim would not count.
    if (eligible.length < 2 || !eligible.includes(self)) return { rank }

    // A frame without rules gains nothing from a claim, because it must not overtake a frame with rules. If this master
    // has claimed the block already, the masters ranked ahead of it wait one grace period longer, so it does too.
    if (withoutRules && trusted.length > 0) return { rank: claimant === self && rank > 0 ? rank + 1 : rank }

    if (claimant === self) return { rank: 0 }
    return { rank, isClaimable: claimant === undefined && !machine.hasCompleteFrame(block) }
  }
}
