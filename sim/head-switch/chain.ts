/**
 * Lightweight chain for the head switch simulation: empty blocks with reorgs, and feeds that follow the
 * chain, each with its own positions and delays.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Part } from '#ethereum/chain/part.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { DecidedHead, Rollbacks } from '#ethereum/chain/block/decided-head.ts'

const FINAL_DEPTH = 6
const SAFE_DEPTH = 2

export interface SimFeed {
  readonly name: string
  /** The head at the end of the feed. */
  head: DecidedHead
  /** True while the feed's masters are down. */
  isStopped: boolean
  /** Set while its replicas cannot read its end. */
  isUnreachable?: boolean
  /** Records after the head's that its replicas have not applied, as while they hold back a lower head. */
  unapplied?: number
  holds?: Part
  rollbacks?: Rollbacks
}

export class SimChain {
  /** For each block hash, the chain that ends in that block, indexed by number. */
  readonly #branches = new Map<BlockHash, readonly BlockRef[]>()
  readonly #random: Prng
  #branch: readonly BlockRef[] = []

  constructor(random: Prng) {
    this.#random = random
    while (this.#branch.length <= FINAL_DEPTH) this.#branch = this.#extend(this.#branch)
  }

  /** Appends a block, or reorgs up to five blocks onto a branch of the same length or one block longer. */
  grow(): void {
    const depth = this.#random.chance(0.3) ? this.#random.between(1, FINAL_DEPTH - 1) : 0
    const length = this.#branch.length + (depth > 0 && this.#random.chance(0.4) ? 0 : 1)
    this.#branch = this.#branch.slice(0, this.#branch.length - depth)
    while (this.#branch.length < length) this.#branch = this.#extend(this.#branch)
  }

  headAt(position: number): DecidedHead {
    return headOf(this.#branch, position)
  }

  /** Returns the head of a longer chain that shares no block with this one. */
  foreignHead(): DecidedHead {
    let branch: readonly BlockRef[] = []
    while (branch.length < this.#branch.length + 4 * FINAL_DEPTH) branch = this.#extend(branch)
    return headOf(branch, 1)
  }

  hashAt({ head }: DecidedHead, number: number): BlockHash | undefined {
    return this.#branches.get(head.hash)?.[number]?.hash
  }

  /** Returns the blocks below a head, oldest first. */
  ancestorsOf({ head }: DecidedHead): readonly BlockRef[] {
    return this.#branches.get(head.hash)?.slice(0, -1) ?? []
  }

  #extend(branch: readonly BlockRef[]): readonly BlockRef[] {
    const hash = `0x${this.#branches.size.toString(16).padStart(64, '0')}` as BlockHash
    const longer = [...branch, { number: branch.length, hash }]
    this.#branches.set(hash, longer)
    return longer
  }
}

function headOf(branch: readonly BlockRef[], position: number): DecidedHead {
  const below = (depth: number): BlockRef => branch.at(-1 - depth) as BlockRef
  return { position, head: below(0), safe: below(SAFE_DEPTH), finalized: below(FINAL_DEPTH) }
}
