/**
 * Simulated consensus layer: decides which block is the head for each node, and when.
 *
 * One canonical branch grows. It is occasionally reorged, to depth 8 or 64, onto a longer, equal or shorter
 * branch. Nodes may also be split between two branches for a while, until one branch wins. Finalized blocks
 * are on every branch. `settle` ends reorgs and splits, and leaves a single branch that only grows.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { World } from '#sim/world/world.ts'
import type { BlockBuilder, BuiltBlock } from './block-builder.ts'
import type { Fork } from './fork.ts'
import type { Rhythm } from './rhythm.ts'

/** The heads that a consensus client reports to its node. */
export interface ClientView {
  readonly head: BuiltBlock
  readonly safe: BuiltBlock
  readonly finalized: BuiltBlock
}

export interface ConsensusOptions extends Rhythm {
  readonly clients: number
  /** This and the next three fields are probabilities per slot. */
  readonly reorg: number
  readonly split: number
  readonly missed: number
  readonly finalize: number
  readonly depths: Depths
  readonly fork?: Fork | undefined
}

/** The maximum reorg depth, and the finality lag that allows such reorgs. */
export interface Depths {
  readonly reorgMax: number
  readonly finalityLag: { readonly min: number; readonly max: number }
  /** Number of blocks that exist before the run starts. */
  readonly initialBlocks: number
  /** Upper bound on the distance between the head and the finalized block, from the start of the run. */
  readonly finalityLagMax?: number
}

export const SHALLOW: Depths = { reorgMax: 8, finalityLag: { min: 2, max: 9 }, initialBlocks: 0 }
export const DEEP: Depths = { reorgMax: 64, finalityLag: { min: 48, max: 72 }, initialBlocks: 66 }
/**
 * Depths for nodes with a short state history: a feed must start at a finalized block whose state is still
 * available.
 */
export const SHORT_HISTORY: Omit<Depths, 'initialBlocks'> = {
  reorgMax: 5,
  finalityLag: { min: 2, max: 5 },
  finalityLagMax: 5,
}
const SPLIT_SLOTS_MAX = 5

interface Branch {
  tip: BuiltBlock
}

export class Consensus {
  readonly #options: ConsensusOptions
  readonly #builder: BlockBuilder
  readonly #world: World
  readonly #random: Prng
  readonly #blocks: Map<string, BuiltBlock>
  readonly #listeners: ((client: number) => void)[] = []
  readonly #main: Branch
  #other: (Branch & { readonly clients: ReadonlySet<number>; slotsLeft: number }) | undefined
  #safe: BuiltBlock
  readonly #everSafe = new Set<BuiltBlock>()
  #finalized: BuiltBlock
  #blockMs: number
  #highest = 0
  #mode: 'unstable' | 'settled' | 'stopped' = 'unstable'

  constructor(options: ConsensusOptions, builder: BlockBuilder, world: World) {
    this.#options = options
    this.#builder = builder
    this.#world = world
    this.#blockMs = options.blockMs
    this.#random = world.random.child('consensus')
    this.#blocks = new Map<string, BuiltBlock>([[builder.first.hash, builder.first]])
    this.#main = { tip: builder.first }
    this.#safe = builder.first
    this.#finalized = builder.first
    for (let i = 0; i < options.depths.initialBlocks; i++) this.#grow(this.#main)
    if (this.#isFinalityLate()) this.#finalize()
    this.#safe = this.#finalized
  }

  start(): void {
    this.#scheduleSlot(this.#blockMs)
  }

  /** Ends reorgs and splits. The remaining branch grows by one block every `blockMs`. */
  settle(blockMs: number): void {
    this.#blockMs = blockMs
    if (this.#other !== undefined) this.#endSplit()
    this.#mode = 'settled'
    this.#notifyClients()
  }

  /** Stops block production. */
  stop(): void {
    this.#mode = 'stopped'
  }

  canonical(): ClientView {
    return this.#viewOf(this.#main)
  }

  /**
   * Reports whether the block is canonical and was the safe block at some point. After the chain leaves a
   * branch and returns to it, the safe block may be lower than before.
   */
  wasSafe(hash: string): boolean {
    const block = this.#blocks.get(hash)
    return (
      block !== undefined && this.#everSafe.has(block) && ancestorAt(this.#main.tip, block.number) === block
    )
  }

  /** Returns the highest block number on any branch so far. */
  highest(): number {
    return this.#highest
  }

  view(client: number): ClientView {
    return this.#viewOf(this.#other?.clients.has(client) === true ? this.#other : this.#main)
  }

  onUpdate(listener: (client: number) => void): void {
    this.#listeners.push(listener)
  }

  /** Looks up any block of this run by hash. Bound, because checkers take it as their block source. */
  readonly block = (hash: string): BuiltBlock | undefined => this.#blocks.get(hash)

  #scheduleSlot(delayMs: number): void {
    this.#world.scheduler.after(delayMs, undefined, () => this.#slot())
  }

  #slot(): void {
    if (this.#mode === 'stopped') return
    if (this.#mode === 'unstable') this.#unstableSlot()
    else this.#grow(this.#main)
    if (this.#random.chance(this.#options.finalize) || this.#isFinalityLate()) this.#finalize()
    this.#moveSafe()
    this.#world.trace.line(
      'chain',
      `head ${describe(this.#main.tip)}, safe ${this.#safe.number}, finalized ${this.#finalized.number}`,
    )
    this.#notifyClients()
    this.#scheduleSlot(this.#blockMs * (0.7 + 0.6 * this.#random.unit()))
  }

  #unstableSlot(): void {
    if (this.#other !== undefined) {
      if (--this.#other.slotsLeft < 0) return this.#endSplit()
      this.#grow(this.#main)
      if (this.#random.chance(0.7)) this.#grow(this.#other)
      // Both branches drew the same blocks, so the split is over.
      if (this.#other.tip === this.#main.tip) this.#other = undefined
      return
    }
    if (this.#random.chance(this.#options.missed)) return
    if (this.#depthMax() > 0 && this.#random.chance(this.#options.reorg)) this.#reorg()
    else if (this.#depthMax() > 0 && this.#options.clients > 1 && this.#random.chance(this.#options.split))
      this.#startSplit()
    else this.#grow(this.#main)
  }

  #reorg(): void {
    const depth = this.#random.between(1, this.#depthMax())
    const length = Math.max(1, depth + this.#random.between(-2, 2))
    this.#main.tip = this.#branchOff(depth, length)
    this.#world.trace.line(
      'chain',
      `reorg replaces ${depth} blocks with ${length}: ${describe(this.#main.tip)}`,
    )
  }

  #startSplit(): void {
    const clients = new Set<number>()
    for (let client = 0; client < this.#options.clients; client++)
      if (this.#random.chance(0.5)) clients.add(client)
    const depth = this.#random.between(0, Math.min(2, this.#depthMax()))
    this.#other = { tip: this.#main.tip, clients, slotsLeft: this.#random.between(1, SPLIT_SLOTS_MAX) }
    if (depth > 0) this.#other.tip = this.#branchOff(depth, this.#random.between(1, depth))
    this.#world.trace.line(
      'chain',
      `nodes ${[...clients].join(', ')} follow another branch: ${describe(this.#other.tip)}`,
    )
  }

  #endSplit(): void {
    if (
      this.#other !== undefined &&
      (this.#other.tip.number > this.#main.tip.number || this.#random.chance(0.4))
    )
      this.#main.tip = this.#other.tip
    this.#other = undefined
    this.#world.trace.line('chain', `all nodes follow one branch: ${describe(this.#main.tip)}`)
  }

  #finalize(): void {
    const lowest =
      this.#other === undefined ? this.#main.tip : commonAncestor(this.#main.tip, this.#other.tip)
    const { min, max } = this.#options.depths.finalityLag
    const to = ancestor(lowest, Math.min(lowest.number, this.#random.between(min, max)))
    if (to.number > this.#finalized.number) this.#finalized = to
  }

  #isFinalityLate(): boolean {
    const { finalityLagMax = Number.POSITIVE_INFINITY } = this.#options.depths
    return this.#main.tip.number - this.#finalized.number > finalityLagMax
  }

  #moveSafe(): void {
    const { tip } = this.#main
    const candidate = ancestor(tip, this.#random.between(0, Math.min(3, tip.number - this.#finalized.number)))
    // A node's safe block decreases only when its branch is reorged.
    if (candidate.number > this.#safe.number || ancestorAt(tip, this.#safe.number) !== this.#safe)
      this.#safe = candidate
    this.#everSafe.add(this.#safe)
  }

  #grow(branch: Branch): void {
    branch.tip = this.#builder.next(branch.tip, this.#random, {
      blockMs: this.#blockMs,
      sharesTimestamps: this.#options.sharesTimestamps,
      fork: this.#options.fork,
    })
    this.#highest = Math.max(this.#highest, branch.tip.number)
    this.#blocks.set(branch.tip.hash, branch.tip)
  }

  #notifyClients(): void {
    for (let client = 0; client < this.#options.clients; client++)
      for (const listener of this.#listeners) listener(client)
  }

  /** Builds a branch of `length` blocks that forks `depth` blocks below the main tip. */
  #branchOff(depth: number, length: number): BuiltBlock {
    const branch: Branch = { tip: ancestor(this.#main.tip, depth) }
    const instead = depth === 0 ? undefined : ancestor(this.#main.tip, depth - 1)
    const fork = branch.tip
    do {
      branch.tip = fork
      this.#grow(branch)
    } while (branch.tip === instead)
    for (let i = 1; i < length; i++) this.#grow(branch)
    return branch.tip
  }

  #depthMax(): number {
    return Math.min(this.#options.depths.reorgMax, this.#main.tip.number - this.#finalized.number)
  }

  #viewOf(branch: Branch): ClientView {
    const isOn = ancestorAt(branch.tip, this.#safe.number) === this.#safe
    return { head: branch.tip, safe: isOn ? this.#safe : this.#finalized, finalized: this.#finalized }
  }
}

/** Returns the ancestor `depth` blocks below `block`. */
export function ancestor(block: BuiltBlock, depth: number): BuiltBlock {
  let at = block
  for (let i = 0; i < depth; i++) {
    assert(at.parent !== undefined, 'depth must not reach below the genesis block')
    at = at.parent
  }
  return at
}

/**
 * Returns the block with this number on the chain that ends in `block`, or undefined if it is out of range.
 */
export function ancestorAt(block: BuiltBlock, number: number): BuiltBlock | undefined {
  return number > block.number || number < 0 ? undefined : ancestor(block, block.number - number)
}

/** Returns the most recent common ancestor of two blocks. */
export function commonAncestor(a: BuiltBlock, b: BuiltBlock): BuiltBlock {
  let [high, low] = a.number > b.number ? [a, b] : [b, a]
  high = ancestor(high, high.number - low.number)
  while (high !== low) {
    high = high.parent as BuiltBlock
    low = low.parent as BuiltBlock
  }
  return high
}

export function describe({ number, hash }: { readonly number: number; readonly hash: BlockHash }): string {
  return `${number} ${hash.slice(2, 8)}`
}
