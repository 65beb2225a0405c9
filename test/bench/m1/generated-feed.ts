/**
 * Generates feed records without a node: the records that a master would append for each
 * synthetic block, starting at genesis.
 */
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { createBlocks, type Profile } from './blocks.ts'
import { record, recordsOf } from './replica.ts'
import { createWorld } from './world.ts'

const WORLD_SLOTS = 1_000_000
/** Blocks between the head and the finalized block. */
const FINALITY_DEPTH = 64

export interface GeneratedFeed {
  readonly generation: Uint8Array
  /** Returns the records of the next block. The chain never ends. */
  next(): Uint8Array[]
}

interface GeneratedState {
  /** Computes the state root after a block, for replicas that keep a trie. */
  readonly rootOf?: (frame: Frame) => Uint8Array
  /** Called with each generated block. */
  readonly onFrame?: (frame: Frame) => void
  readonly slots?: number
}

/** Creates a generator of feed records for blocks of the given profile on top of `genesis`. */
export function generateFeed(
  genesis: Genesis,
  profile: Profile,
  { rootOf, onFrame, slots = WORLD_SLOTS }: GeneratedState = {},
): GeneratedFeed {
  const { header, config } = genesis
  const compress = createZstd()
  const next = createBlocks(createWorld(slots), header, { profile, rootOf })
  const recent: ReturnType<typeof next>[] = []
  return {
    generation: record({
      kind: 'generation',
      chainId: config.chainId,
      genesisHash: header.hash,
      generation: 1,
      base: refOf(header),
      baseHeader: header.rlp,
      baseStateRoot: toHex(header.stateRoot),
      settings: {},
    }),
    next() {
      const frame = next()
      onFrame?.(frame)
      recent.push(frame)
      if (recent.length > FINALITY_DEPTH) recent.shift()
      return recordsOf(frame, recent.length === FINALITY_DEPTH ? recent[0] : undefined, compress)
    },
  }
}
