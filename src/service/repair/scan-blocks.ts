/**
 * The scrub's check of stored blocks: compares each block's transactions and receipts with the roots in its header,
 * and the header with its hash. That finds wrong rows in pages whose checksums are valid, such as one whose last
 * write the disk has lost.
 */
import { existsSync } from 'node:fs'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { BlockFrame } from '#ethereum/chain/block/frame.ts'
import { trimZeros } from '#base/lib/bytes.ts'
import { Fault, hasFaultCode, messageOf } from '#base/lib/fault.ts'
import { findRootMismatch } from '#cluster/feed/codec/frame-check.ts'
import { dataFile } from '#store/lmdb/data-file.ts'
import { markDamaged, repairReason } from '#store/lmdb/set-aside.ts'
import { openStore } from '#store/open-store.ts'
import { type Store, withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { openWatched } from './open-refillable.ts'
import type { Step } from './scrub.ts'

/**
 * What a block, a transaction and a log count for in the scrub's read rate. These exceed their sizes, so that
 * decoding and hashing them takes a few percent of a core.
 */
const COST_BYTES = { block: 8_192, transaction: 2_048, log: 512 }
/** The cost at which a step, which is one read transaction, ends. */
const STEP_BYTES_MAX = 1 << 20

/**
 * Checks the blocks of the store in the directory `path`, from the block that `cursor` names on, and marks the
 * store as damaged at the first that differs.
 *
 * @throws Fault store/damaged, or check/mismatch if that block was the reason for the store's last repair
 */
export async function* scanBlocksAt(path: string, cursor = ''): AsyncGenerator<Step> {
  const kv = openWatched({ path, mode: 'reader', durable: false, access: 'random' })
  try {
    for (const { mismatch, ...step } of scanBlocks(openStore(kv, { compress: createZstd() }), cursor)) {
      if (mismatch !== undefined) throw reportMismatch(path, mismatch)
      yield step
      // Stop if the file has been deleted, because its disk space is not freed while it is open.
      if (!existsSync(dataFile(path))) return
    }
  } finally {
    await kv.close()
  }
}

/** Checks a store's blocks in steps, up to its present head. A step ends at a block that differs. */
function* scanBlocks(store: Store, cursor: string): Generator<Step & { readonly mismatch?: string }> {
  if (store.identity() === undefined || store.identity()?.holds === 'state') return

  // Leave out block 0, whose roots need not be those of its empty body.
  const last = withView(store, (view) => view.heads.head.number)
  let number = Math.max(1, Number.parseInt(cursor, 10) || 0)
  while (number <= last)
    yield withView(store, (view) => {
      let bytes = 0
      for (number = Math.max(number, view.chainFrom); number <= last && bytes < STEP_BYTES_MAX; number++) {
        const { cost, mismatch } = checkBlock(view, number)
        if (mismatch !== undefined)
          return { bytes, cursor, mismatch: `block ${number} is wrong: ${mismatch}` }
        bytes += cost
      }
      return { bytes, cursor: String(number) }
    })
}

function checkBlock(view: StoreView, number: number): { cost: number; mismatch?: string | undefined } {
  let frame: BlockFrame | undefined
  try {
    frame = view.blockFrame(number)
  } catch (error) {
    if (!hasFaultCode(error, ['store/damaged', 'chain/rlp', 'chain/malformed'])) throw error
    return { cost: 0, mismatch: messageOf(error) }
  }
  if (frame === undefined) return { cost: COST_BYTES.block }

  const { block, receipts } = frame
  const logs = receipts.reduce((sum, receipt) => sum + receipt.logs.length, 0)
  const cost = COST_BYTES.block + COST_BYTES.transaction * receipts.length + COST_BYTES.log * logs
  if (block.header.hash !== view.hashAt(number))
    return { cost, mismatch: 'its header does not have its hash' }

  // A root of zeros is a placeholder, because no list has it.
  const hasRoots = trimZeros(block.header.transactionsRoot).length > 0
  return { cost, mismatch: hasRoots ? findRootMismatch(frame) : undefined }
}

/** Marks the store as damaged, unless the same mismatch has come back with the new store, and so with its source. */
function reportMismatch(path: string, mismatch: string): Fault {
  const reason = `the store in ${path} is damaged: ${mismatch}`
  if (repairReason(path, 'refilling') === reason || repairReason(path, 'repaired') === reason)
    return new Fault('check/mismatch', `${mismatch}, also after a repair: start a new generation`)

  markDamaged(path, reason)
  return new Fault('store/damaged', reason)
}
