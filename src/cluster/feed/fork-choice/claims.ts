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

/** Enough for the full queues of several masters. The oldest claim is forgotten first. */
const CLAIMS_MAX = 4 * FRAMES_MAX

/** Tracks the first claim of each recent block, and derives one master's turn from it. */
export class Claims {
  readonly #self: string
  readonly #hasRules: (id: string) => boolean
  readonly #claimants = new Map<BlockHash, string>()
  /** The masters whose latest heartbeat says that they use claims. */
  readonly #supporters = new Set<string>()

  /** @param hasRules returns whether a master has trusted rules */
  constructor(self: string, hasRules: (id: string) => boolean) {
    this.#self = self
    this.#hasRules = hasRules
  }

  /** Processes a record from a master's current incarnation. */
  step({ producer, body }: FeedRecord): void {
    if (body.kind === 'heartbeat') this.#supporters[body.usesClaims ? 'add' : 'delete'](producer)
    if (body.kind !== 'headEvent') return
    for (const hash of body.claims ?? []) {
      if (!this.#claimants.has(hash)) this.#claimants.set(hash, producer)
      if (this.#claimants.size > CLAIMS_MAX)
        this.#claimants.delete(this.#claimants.keys().next().value as BlockHash)
    }
  }

  /** Forgets all other producers. */
  keepProducers(isKept: (producer: string) => boolean): void {
    for (const id of this.#supporters) if (!isKept(id)) this.#supporters.delete(id)
  }

  /** Returns this master's turn to publish a frame, or undefined while it has no rank. */
  turn({ block, level, withoutRules }: Candidate, machine: FeedMachine): Turn | undefined {
    const self = this.#self
    const order = machine.publishingOrder(self, this.#hasRules)
    const rank = order.indexOf(self)
    if (rank === -1) return undefined
    const serving = order.filter((id) => machine.isServing(id))
    // An older release publishes by rank whatever is claimed, and a gap is healed by one master at a time.
    if (serving.some((id) => !this.#supporters.has(id)) || isHealFrame(level)) return { rank }
    const trusted = serving.filter(this.#hasRules)
    const eligible = trusted.length > 0 ? trusted : serving
    const claimant = this.#claimants.get(block.hash)
    if (claimant !== undefined && claimant !== self && eligible.includes(claimant))
      return { rank: order.indexOf(claimant) > rank ? rank + 1 : rank }
    if (eligible.length < 2 || !eligible.includes(self)) return { rank }
    // Such a frame must not overtake one with rules, whose master may be waiting because of this master's claim.
    if (withoutRules && trusted.length > 0) return { rank: claimant === self && rank > 0 ? rank + 1 : rank }
    if (claimant === self) return { rank: 0 }
    return { rank, isClaimable: claimant === undefined && !machine.hasCompleteFrame(block) }
  }
}
