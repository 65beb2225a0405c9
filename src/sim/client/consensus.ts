/**
 * Simulated consensus layer: decides which block is the head for each execution client, and when.
 *
 * One canonical branch grows. It is occasionally reorged, to depth 8 or 64, onto a longer, equal or shorter
 * branch. Clients may also be split between two branches for a while, until one branch wins. Finalized blocks
 * are on every branch. `settle` ends reorgs and splits, and leaves a single branch that only grows.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import type { World } from '#sim/world/world.ts'
import type { BlockBuilder, BuiltBlock } from './block-builder.ts'

/** The heads that a consensus client reports to its execution client. */
export interface ClientView {
  readonly head: BuiltBlock
  readonly safe: BuiltBlock
  readonly finalized: BuiltBlock
}

export interface ConsensusOptions {
  readonly blockMs: number
  readonly clients: number
  /** This and the next three fields are probabilities per slot. */
  readonly reorg: number
  readonly split: number
  readonly missed: number
  readonly finalize: number
  readonly depths: Depths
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

export interface Consensus {
  start(): void
  /** Ends reorgs and splits. The remaining branch grows by one block every `blockMs`. */
  settle(blockMs: number): void
  /** Stops block production. */
  stop(): void
  canonical(): ClientView
  /**
   * Reports whether the block is canonical and was the safe block at some point. After the chain leaves a
   * branch and returns to it, the safe block may be lower than before.
   */
  wasSafe(hash: string): boolean
  /** Returns the highest block number on any branch so far. */
  highest(): number
  view(client: number): ClientView
  onUpdate(listener: (client: number) => void): void
  /** Looks up any block of this run by hash. */
  block(hash: string): BuiltBlock | undefined
}

export const SHALLOW: Depths = { reorgMax: 8, finalityLag: { min: 2, max: 9 }, initialBlocks: 0 }
export const DEEP: Depths = { reorgMax: 64, finalityLag: { min: 48, max: 72 }, initialBlocks: 66 }
/**
 * Depths for clients with a short state history: a feed must start at a finalized block whose state is still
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

export function createConsensus(options: ConsensusOptions, builder: BlockBuilder, world: World): Consensus {
  const random = world.random.child('consensus')
  const blocks = new Map<string, BuiltBlock>([[builder.first.hash, builder.first]])
  const listeners: ((client: number) => void)[] = []
  const main: Branch = { tip: builder.first }
  let other: (Branch & { readonly clients: ReadonlySet<number>; slotsLeft: number }) | undefined
  let safe = builder.first
  const everSafe = new Set<BuiltBlock>()
  let finalized = builder.first
  const { depths } = options
  const { finalityLagMax = Number.POSITIVE_INFINITY } = depths
  let { blockMs } = options
  let highest = 0
  let mode: 'unstable' | 'settled' | 'stopped' = 'unstable'

  const grow = (branch: Branch): void => {
    branch.tip = builder.next(branch.tip, random, blockMs)
    highest = Math.max(highest, branch.tip.number)
    blocks.set(branch.tip.hash, branch.tip)
  }
  const notifyClients = (): void => {
    for (let client = 0; client < options.clients; client++)
      for (const listener of listeners) listener(client)
  }
  /** Builds a branch of `length` blocks that forks `depth` blocks below the main tip. */
  const branchOff = (depth: number, length: number): BuiltBlock => {
    const branch: Branch = { tip: ancestor(main.tip, depth) }
    const instead = depth === 0 ? undefined : ancestor(main.tip, depth - 1)
    const fork = branch.tip
    do {
      branch.tip = fork
      grow(branch)
    } while (branch.tip === instead)
    for (let i = 1; i < length; i++) grow(branch)
    return branch.tip
  }
  const depthMax = (): number => Math.min(depths.reorgMax, main.tip.number - finalized.number)

  const reorg = (): void => {
    const depth = random.between(1, depthMax())
    const length = Math.max(1, depth + random.between(-2, 2))
    main.tip = branchOff(depth, length)
    world.trace.line('chain', `reorg replaces ${depth} blocks with ${length}: ${describe(main.tip)}`)
  }
  const startSplit = (): void => {
    const clients = new Set<number>()
    for (let client = 0; client < options.clients; client++) if (random.chance(0.5)) clients.add(client)
    const depth = random.between(0, Math.min(2, depthMax()))
    other = { tip: main.tip, clients, slotsLeft: random.between(1, SPLIT_SLOTS_MAX) }
    if (depth > 0) other.tip = branchOff(depth, random.between(1, depth))
    world.trace.line(
      'chain',
      `clients ${[...clients].join(', ')} follow another branch: ${describe(other.tip)}`,
    )
  }
  const endSplit = (): void => {
    if (other !== undefined && (other.tip.number > main.tip.number || random.chance(0.4)))
      main.tip = other.tip
    other = undefined
    world.trace.line('chain', `all clients follow one branch: ${describe(main.tip)}`)
  }
  const finalize = (): void => {
    const lowest = other === undefined ? main.tip : commonAncestor(main.tip, other.tip)
    const to = ancestor(
      lowest,
      Math.min(lowest.number, random.between(depths.finalityLag.min, depths.finalityLag.max)),
    )
    if (to.number > finalized.number) finalized = to
  }
  const isFinalityLate = (): boolean => main.tip.number - finalized.number > finalityLagMax
  const unstableSlot = (): void => {
    if (other !== undefined) {
      if (--other.slotsLeft < 0) return endSplit()
      grow(main)
      if (random.chance(0.7)) grow(other)
      // Both branches drew the same blocks, so the split is over.
      if (other.tip === main.tip) other = undefined
      return
    }
    if (random.chance(options.missed)) return
    if (depthMax() > 0 && random.chance(options.reorg)) reorg()
    else if (depthMax() > 0 && options.clients > 1 && random.chance(options.split)) startSplit()
    else grow(main)
  }
  const slot = (): void => {
    if (mode === 'stopped') return
    if (mode === 'unstable') unstableSlot()
    else grow(main)
    if (random.chance(options.finalize) || isFinalityLate()) finalize()
    const candidate = ancestor(main.tip, random.between(0, Math.min(3, main.tip.number - finalized.number)))
    // A client's safe block decreases only when its branch is reorged.
    if (candidate.number > safe.number || ancestorAt(main.tip, safe.number) !== safe) safe = candidate
    everSafe.add(safe)
    world.trace.line(
      'chain',
      `head ${describe(main.tip)}, safe ${safe.number}, finalized ${finalized.number}`,
    )
    notifyClients()
    world.scheduler.after(blockMs * (0.7 + 0.6 * random.unit()), undefined, slot)
  }
  const viewOf = (branch: Branch): ClientView => {
    const isOn = ancestorAt(branch.tip, safe.number) === safe
    return { head: branch.tip, safe: isOn ? safe : finalized, finalized }
  }

  for (let i = 0; i < depths.initialBlocks; i++) grow(main)
  if (isFinalityLate()) finalize()
  safe = finalized

  return {
    start: () => void world.scheduler.after(blockMs, undefined, slot),
    settle(nextMs) {
      blockMs = nextMs
      if (other !== undefined) endSplit()
      mode = 'settled'
      notifyClients()
    },
    stop() {
      mode = 'stopped'
    },
    canonical: () => viewOf(main),
    wasSafe(hash) {
      const block = blocks.get(hash)
      return block !== undefined && everSafe.has(block) && ancestorAt(main.tip, block.number) === block
    },
    highest: () => highest,
    view: (client) => viewOf(other?.clients.has(client) === true ? other : main),
    onUpdate: (listener) => void listeners.push(listener),
    block: (hash) => blocks.get(hash),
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
