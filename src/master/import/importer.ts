/**
 * Imports a chain file into a store, and publishes it to a feed if there is one. Each block's header is
 * validated against its parent and the chain rules. Its senders are then recovered, and it is executed,
 * verified, committed and published. A file's chain cannot reorg, so each head is also safe and
 * finalized. An interrupted import resumes where the store and the feed ended.
 */
import { type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import type { SenderlessBlock } from '#chain/block/block-rlp.ts'
import { type Block, refOf } from '#chain/block/frame.ts'
import type { GenesisBlock } from '#chain/fork/genesis.ts'
import type { Header } from '#chain/header/header.ts'
import { headerDifference } from '#chain/header/header-rules.ts'
import type { Fork } from '#chain/fork/rules.ts'
import type { Difference } from '#chain/block/verify-block.ts'
import { Fault } from '#lib/fault.ts'
import {
  decodeFileBlock,
  readFileBlocks,
  type FileBlock,
  decodeFileHeader,
  type ReadableFile,
} from './chain-file.ts'
import type { FeedSink } from './feed-sink.ts'
import { importBlock } from './import-store.ts'
import type { Store } from '#store/store.ts'

/** A head event is published at least this often. */
const HEAD_EVENT_EVERY_BLOCKS = 32
/** Blocks of a chain file that are read ahead of execution. */
const AHEAD_BLOCKS_MAX = 64
/** The same limit in bytes; at least one block is always read. */
const AHEAD_BYTES_MAX = 32 * 1024 * 1024

/** Import progress, reported after each block. */
export interface ImportProgress {
  readonly block: BlockRef
  readonly blocks: number
  readonly gasUsed: bigint
  /** The bytes read so far, and the size of the file. */
  readonly bytes: number
  readonly totalBytes: number
}

export interface ImportResult {
  readonly head: BlockRef
  /** False if the signal stopped the import before the last block. */
  readonly isComplete: boolean
}

export interface ImportDeps {
  readonly file: ReadableFile
  readonly genesis: GenesisBlock
  readonly store: Store
  readonly sink: FeedSink
  /**
   * Recovers the sender of each transaction as n × 20 bytes. Resolves with undefined if any signature is
   * invalid.
   */
  readonly recoverSenders: (
    transactions: SenderlessBlock['transactions'],
    fork: Fork,
  ) => Promise<Uint8Array | undefined>
  /** Awaited after each block, so that it can give other tasks of the thread their turn. */
  readonly onProgress: (progress: ImportProgress) => Promise<void>
}

/**
 * Imports the file's blocks above `start`. Resolves with the new head once they are all in the store and on
 * the feed.
 *
 * @throws Fault import/malformed, import/rejected, import/chain-mismatch, import/gap, and the errors of the
 *   store and the feed
 */
export async function importChain(
  deps: ImportDeps,
  start: BlockRef,
  signal: AbortSignal,
): Promise<ImportResult> {
  const { store, sink, genesis } = deps
  const totalBytes = await deps.file.size()
  let hasStart = false
  const reading = readFrom(deps, start, () => (hasStart = true))
  const ahead: Prepared[] = []
  let aheadBytes = 0
  let ended = false
  const fill = async (): Promise<void> => {
    while (!ended && ahead.length < AHEAD_BLOCKS_MAX && aheadBytes < AHEAD_BYTES_MAX) {
      const next = await reading.next()
      if (next.done === true) ended = true
      else {
        ahead.push(next.value)
        aheadBytes += next.value.bytes
      }
    }
  }
  let head = start
  let blocks = 0
  let gasUsed = 0n
  for (await fill(); ahead.length > 0 && !signal.aborted; ) {
    const { read, senders, bytes, end } = ahead.shift() as Prepared
    aheadBytes -= bytes
    const block = withSenders(read, await senders)
    await fill() // the senders of the next blocks are recovered while this one executes
    const { header } = block
    const frame = importBlock(store, block, genesis.config.rulesAt(header.number, header.timestamp))
    if ('field' in frame) throw invalidBlock(header, frame)
    head = refOf(header)
    const isHead = ++blocks % HEAD_EVENT_EVERY_BLOCKS === 0 || ahead.length === 0
    await sink.frame(frame, isHead ? 'head' : 'passed')
    if (isHead) sink.finalize(head)
    gasUsed += header.gasUsed
    await deps.onProgress({ block: head, blocks, gasUsed, bytes: end, totalBytes })
  }
  // A master may have continued past the end of the file, and its blocks are not finalized.
  if (blocks === 0 && hasStart && start.number > genesis.header.number) await sink.finish(start)
  await sink.flushed()
  return { head, isComplete: ahead.length === 0 }
}

interface Prepared {
  readonly read: SenderlessBlock
  readonly senders: Promise<Uint8Array | undefined>
  readonly bytes: number
  readonly end: number
}

/** Yields the file's blocks above `start`, with their headers validated and sender recovery started. */
async function* readFrom(
  { file, genesis, recoverSenders }: ImportDeps,
  start: BlockRef,
  onStartBlock: () => void,
): AsyncGenerator<Prepared, void, undefined> {
  let parent: Header | undefined = start.number === genesis.header.number ? genesis.header : undefined
  for await (const found of readFileBlocks(file)) {
    const fileHeader = decodeFileHeader(found, parent && parent.number + 1)
    if (shouldSkip(fileHeader, start, genesis)) {
      if (fileHeader.number !== start.number) continue
      parent = fileHeader
      onStartBlock()
      continue
    }
    if (parent === undefined) throw gap(found, start)
    const read = decodeFileBlock(found, parent.number + 1)
    const { header } = read
    const rules = genesis.config.rulesAt(header.number, header.timestamp)
    const difference = headerDifference(header, parent, rules)
    if (difference !== undefined) throw invalidBlock(header, difference)
    const senders = recoverSenders(read.transactions, rules.fork)
    senders.catch(() => {}) // rethrown when awaited
    parent = header
    yield { read, senders, bytes: found.rlp.length, end: found.end }
  }
}

/** Returns whether to skip a block, because it is the genesis or the store already has it. */
function shouldSkip(header: Header, start: BlockRef, genesis: GenesisBlock): boolean {
  if (header.number > start.number) return false
  const own = header.number === genesis.header.number ? genesis.header.hash : undefined
  const hash = header.number === start.number ? start.hash : own
  if (hash !== undefined && hash !== header.hash)
    throw new Fault(
      'import/chain-mismatch',
      `block ${describeBlock(header)} in the file does not match the known block ${hash}`,
      { number: header.number, file: header.hash, known: hash },
    )
  return true
}

function withSenders(read: SenderlessBlock, senders: Uint8Array | undefined): Block {
  if (senders === undefined)
    throw invalidBlock(read.header, {
      field: 'transactions',
      expected: 'signed',
      computed: 'one with an invalid signature',
    })
  return {
    ...read,
    senders: read.transactions.map((_, i) => senders.subarray(20 * i, 20 * i + 20)),
  }
}

function invalidBlock(block: BlockRef, { field, expected, computed }: Difference): Fault {
  return new Fault(
    'import/rejected',
    `block ${describeBlock(block)} is not valid: ${field}: the file has ${expected}, computed ${computed}`,
    { number: block.number, hash: block.hash, field, expected, computed },
  )
}

function gap({ at }: FileBlock, start: BlockRef): Fault {
  return new Fault(
    'import/gap',
    `the file does not contain block ${describeBlock(start)}, which must precede its block at byte ${at}`,
    { at, number: start.number },
  )
}
