/**
 * The simulated chain of one run: it decides which block is the head, for which client, and when. One
 * canonical branch grows. Sometimes it is reorganised, to depth 8 or 64, onto a longer, equal or shorter
 * branch. Sometimes clients see two branches for a while, until one of them loses. Finalized blocks are on
 * every branch. `settle` ends all this and leaves one branch that only grows.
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
  /** Chances per slot. */
  readonly reorg: number
  readonly split: number
  readonly missed: number
  readonly finalize: number
  readonly depths: Depths
}

/** The maximum depth of reorganisations, and the distance of the finalized block that allows it. */
export interface Depths {
  readonly reorgMax: number
  readonly finalLag: { readonly min: number; readonly max: number }
  /** Blocks that exist before the run begins. */
  readonly firstBlocks: number
  /** The finalized block is never further below the head than this, from the beginning on. */
  readonly finalLagMax?: number
}

export interface Consensus {
  start(): void
  /** Keeps one branch, which grows by a block every `blockMs`. There are no more reorganisations. */
  settle(blockMs: number): void
  /** Ends block production. */
  stop(): void
  canonical(): ClientView
  /**
   * Tells whether the block is on the canonical branch and was safe once. After the chain leaves a branch and
   * returns to it, a lower block may be safe than before.
   */
  wasSafe(hash: string): boolean
  /** The highest block number of any branch so far. */
  highest(): number
  view(client: number): ClientView
  onNews(told: (client: number) => void): void
  /** Finds any block of this run. */
  block(hash: string): BuiltBlock | undefined
}

export const SHALLOW: Depths = { reorgMax: 8, finalLag: { min: 2, max: 9 }, firstBlocks: 0 }
export const DEEP: Depths = { reorgMax: 64, finalLag: { min: 48, max: 72 }, firstBlocks: 66 }
/** For clients that soon forget states: a feed begins at a finalized block whose state is still there. */
export const FORGETFUL: Omit<Depths, 'firstBlocks'> = {
  reorgMax: 5,
  finalLag: { min: 2, max: 5 },
  finalLagMax: 5,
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
  const calledSafe = new Set<BuiltBlock>()
  let finalized = builder.first
  const { depths } = options
  const { finalLagMax = Number.POSITIVE_INFINITY } = depths
  let { blockMs } = options
  let highest = 0
  let mode: 'wild' | 'settled' | 'stopped' = 'wild'

  const grow = (branch: Branch): void => {
    branch.tip = builder.next(branch.tip, random, blockMs)
    highest = Math.max(highest, branch.tip.number)
    blocks.set(branch.tip.hash, branch.tip)
  }
  const tell = (): void => {
    for (let client = 0; client < options.clients; client++) for (const told of listeners) told(client)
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

  const reorganise = (): void => {
    const depth = random.between(1, depthMax())
    const length = Math.max(1, depth + random.between(-2, 2))
    main.tip = branchOff(depth, length)
    world.trace.line('chain', `reorganisation of ${depth} blocks onto ${length}: ${describe(main.tip)}`)
  }
  const splitUp = (): void => {
    const clients = new Set<number>()
    for (let client = 0; client < options.clients; client++) if (random.chance(0.5)) clients.add(client)
    const depth = random.between(0, Math.min(2, depthMax()))
    other = { tip: main.tip, clients, slotsLeft: random.between(1, SPLIT_SLOTS_MAX) }
    if (depth > 0) other.tip = branchOff(depth, random.between(1, depth))
    world.trace.line('chain', `clients ${[...clients].join(', ')} see another branch: ${describe(other.tip)}`)
  }
  const unite = (): void => {
    if (other !== undefined && (other.tip.number > main.tip.number || random.chance(0.4)))
      main.tip = other.tip
    other = undefined
    world.trace.line('chain', `all see one branch: ${describe(main.tip)}`)
  }
  const finalise = (): void => {
    const lowest = other === undefined ? main.tip : common(main.tip, other.tip)
    const to = ancestor(
      lowest,
      Math.min(lowest.number, random.between(depths.finalLag.min, depths.finalLag.max)),
    )
    if (to.number > finalized.number) finalized = to
  }
  const isFinalLate = (): boolean => main.tip.number - finalized.number > finalLagMax
  const wildSlot = (): void => {
    if (other !== undefined) {
      if (--other.slotsLeft < 0) return unite()
      grow(main)
      if (random.chance(0.7)) grow(other)
      // Both branches have the same blocks, so there is only one.
      if (other.tip === main.tip) other = undefined
      return
    }
    if (random.chance(options.missed)) return
    if (depthMax() > 0 && random.chance(options.reorg)) reorganise()
    else if (depthMax() > 0 && options.clients > 1 && random.chance(options.split)) splitUp()
    else grow(main)
  }
  const slot = (): void => {
    if (mode === 'stopped') return
    if (mode === 'wild') wildSlot()
    else grow(main)
    if (random.chance(options.finalize) || isFinalLate()) finalise()
    const candidate = ancestor(main.tip, random.between(0, Math.min(3, main.tip.number - finalized.number)))
    // A client's safe block only goes down when its branch is reorganised.
    if (candidate.number > safe.number || ancestorAt(main.tip, safe.number) !== safe) safe = candidate
    calledSafe.add(safe)
    world.trace.line(
      'chain',
      `head ${describe(main.tip)}, safe ${safe.number}, finalized ${finalized.number}`,
    )
    tell()
    world.scheduler.after(blockMs * (0.7 + 0.6 * random.unit()), undefined, slot)
  }
  const viewOf = (branch: Branch): ClientView => {
    const isOn = ancestorAt(branch.tip, safe.number) === safe
    return { head: branch.tip, safe: isOn ? safe : finalized, finalized }
  }

  for (let i = 0; i < depths.firstBlocks; i++) grow(main)
  if (isFinalLate()) finalise()
  safe = finalized

  return {
    start: () => void world.scheduler.after(blockMs, undefined, slot),
    settle(nextMs) {
      blockMs = nextMs
      if (other !== undefined) unite()
      mode = 'settled'
      tell()
    },
    stop() {
      mode = 'stopped'
    },
    canonical: () => viewOf(main),
    wasSafe(hash) {
      const block = blocks.get(hash)
      return block !== undefined && calledSafe.has(block) && ancestorAt(main.tip, block.number) === block
    },
    highest: () => highest,
    view: (client) => viewOf(other?.clients.has(client) === true ? other : main),
    onNews: (told) => void listeners.push(told),
    block: (hash) => blocks.get(hash),
  }
}

/** The ancestor `depth` blocks below `block`. */
export function ancestor(block: BuiltBlock, depth: number): BuiltBlock {
  let at = block
  for (let i = 0; i < depth; i++) {
    assert(at.parent !== undefined, 'nothing is below the first block')
    at = at.parent
  }
  return at
}

/** The block with this number on the branch; undefined above its tip. */
export function ancestorAt(block: BuiltBlock, number: number): BuiltBlock | undefined {
  return number > block.number || number < 0 ? undefined : ancestor(block, block.number - number)
}

/** The last block that both branches share. */
export function common(a: BuiltBlock, b: BuiltBlock): BuiltBlock {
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
