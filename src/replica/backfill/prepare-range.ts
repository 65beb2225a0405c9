/**
 * The work of a backfill thread, which fills a store's block history backwards: turns a range of old blocks
 * into store rows. It fetches the blocks from a node, several at once, or decodes the frames of another
 * replica. Each block is verified against its own header. Whether that header belongs to the chain is checked
 * when the rows are stored (backfill.ts).
 */
import { LRUCache } from 'lru-cache'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { BlockFrame } from '#ethereum/chain/block/frame.ts'
import { type ChainConfig, MISMATCH_KEY } from '#ethereum/chain/fork/rules.ts'
import type { Part } from '#ethereum/chain/part.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Compressor } from '#base/io/compress.ts'
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { BlockRange } from '#cluster/link/codec/state-sync.ts'
import { type OlderRows, olderRows } from '#store/rows/older-rows.ts'
import { withoutBody } from '#store/rows/trim-frame.ts'
import {
  blobPricesOf,
  type CallClient,
  fetchJsonBlock,
  fetchRawBlock,
  verifyReplicaBlock,
} from './fetch-block.ts'

/** Blocks of one range that are requested at once. */
const BLOCKS_IN_FLIGHT = 4
/** A range ends early when its rows reach this size. */
const RANGE_BYTES_MAX = 16 * 1024 * 1024
/** After a node has provided a block only as JSON, this many further blocks skip the attempt with RLP. */
const JSON_ONLY_BLOCKS = 256
/** A master may get a new address at each start, so only the most recently used addresses are remembered. */
export const MASTERS_MAX = 64

/** A range to prepare: either one to fetch from a master's node, or one whose frames another member has sent. */
export type RangeJob =
  ClientJob | (BlockRange & { readonly kind: 'replica'; readonly frames: readonly Uint8Array[] })

interface ClientJob extends BlockRange {
  readonly kind: 'client'
  readonly master: string
  /** The hash of the newest block, if it is known. */
  readonly hash: BlockHash | undefined
  /** True if the store's oldest block has no trusted rules. The older blocks are then marked likewise. */
  readonly isChildWithoutRules: boolean
}

export interface PreparedRange {
  /** Newest first and without gaps, but possibly fewer than requested. */
  readonly blocks: readonly OlderRows[]
  /** Why the next block is missing. */
  readonly failure?: RangeFailure | undefined
}

export interface RangeFailure {
  /** The code of a Fault, or `backfill/unprovable` if no source can ever prove the block. */
  readonly code: FaultCode | 'backfill/unprovable'
  readonly reason: string
}

export interface PrepareDeps {
  readonly clientOf: (master: string) => CallClient
  readonly config: Pick<ChainConfig, 'rulesAt'>
  readonly compress: Compressor
  readonly clock: Clock
  /** The part of the chain that the store holds. */
  readonly holds?: Part | undefined
}

/** Creates the function that prepares ranges, which may be called concurrently. It reports a Fault as `failure`. */
export function createRangePreparer(deps: PrepareDeps): (job: RangeJob) => Promise<PreparedRange> {
  /** By master: how many more blocks are requested only as JSON. */
  const jsonOnly = new LRUCache<string, number>({ max: MASTERS_MAX })

  /** Returns the function that fetches a job's blocks from the node. Index 0 is the newest block. */
  const fromClient = (job: ClientJob): ((index: number) => Promise<BlockFrame>) => {
    const callClient = deps.clientOf(job.master)
    const fetchDeps = { ...deps, callClient, blobPriceAt: blobPricesOf(job, callClient) }

    return async (index) => {
      const { master, isChildWithoutRules } = job
      const wanted = { number: job.newest - index, hash: index === 0 ? job.hash : undefined }

      const jsonOnlyBlocks = jsonOnly.get(master) ?? 0
      if (jsonOnlyBlocks > 0) jsonOnly.set(master, jsonOnlyBlocks - 1)
      const triesRaw = !isChildWithoutRules && jsonOnlyBlocks === 0
      const raw = triesRaw ? await fetchRawBlock(wanted, fetchDeps) : undefined
      if (raw !== undefined) return raw

      const frame = await fetchJsonBlock({ ...wanted, isChildWithoutRules }, fetchDeps)
      if (triesRaw) jsonOnly.set(master, JSON_ONLY_BLOCKS)
      return frame
    }
  }

  return (job) => {
    if (job.kind === 'client') return prepareAll(job.count, fromClient(job), deps)

    const frameAt = async (index: number) =>
      verifyReplicaBlock(job.frames[index] as Uint8Array, deps.compress)
    return prepareAll(job.count, frameAt, deps)
  }
}

/** Converts `count` frames to rows, several at once. The result ends before the first block that fails. */
async function prepareAll(
  count: number,
  frameAt: (index: number) => Promise<BlockFrame>,
  { compress, holds }: PrepareDeps,
): Promise<PreparedRange> {
  const blocks: OlderRows[] = []
  let next = 0
  let end = count
  let bytes = 0
  let failure: RangeFailure | undefined

  const prepareSome = async (): Promise<void> => {
    while (next < end && bytes < RANGE_BYTES_MAX) {
      const index = next++
      try {
        const frame = await frameAt(index)
        const rows = olderRows(holds === 'state' ? withoutBody(frame) : frame, compress)
        blocks[index] = rows
        bytes += rows.packed.length
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        if (index < end) {
          end = index
          failure = { code: codeOf(error), reason: error.message }
        }
      }
    }
  }

  await Promise.all(Array.from({ length: BLOCKS_IN_FLIGHT }, prepareSome))
  return { blocks: blocks.slice(0, end), failure }
}

/**
 * Maps a Fault to the code with which backfill reports it. An error of a decoder means that this source's
 * block is `unproven`. An unknown fork makes the block `unprovable` from any source. But if the fork is
 * unknown only because a master has announced that its node may have other rules (`MISMATCH_KEY`), the Fault
 * keeps its code, because that announcement can be withdrawn.
 */
function codeOf({ code, detail }: Fault): RangeFailure['code'] {
  if (code.startsWith('backfill/')) return code
  if (code !== 'chain/unknown-fork') return 'backfill/unproven'
  return detail['key'] === MISMATCH_KEY ? code : 'backfill/unprovable'
}
