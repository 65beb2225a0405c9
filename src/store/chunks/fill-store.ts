/**
 * Initialises a store from a snapshot, in one of two ways: the store reads the snapshot's files in place as
 * its base state, or it imports all rows into its own tables. The store's *identity*, the row that names its
 * cluster, chain and feed, is written last, so a store whose initialisation was interrupted counts as empty.
 */
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { KeyValue, Row, WriteTx } from '#base/io/storage/key-value.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import type { JoinPoint } from '#store/base-state/join-point.ts'
import { markUnchecked } from '#store/base-state/repair-marker.ts'
import {
  initialiseAtStartBlock,
  emptyStore,
  firstStatus,
  putFeedCursor,
  rejoinAt,
  buildFullTrie,
} from '#store/initialise.ts'
import { INITIALISING_KEY, putIdentity, putStatus, readStatus, upgradeSchema } from '#store/meta.ts'
import { putParts } from '#store/parts.ts'
import { PreimageWriter } from '#store/preimages.ts'
import { putBlock, readHeader, sinkInto } from '#store/rows/chain-rows.ts'
import { compareRoot } from '#store/trie/follow-blocks.ts'
import { putTrie } from '#store/trie/trie-status.ts'
import type { BaseSnapshot } from './base-marker.ts'
import { kindOf, splitPlainKey } from './keys.ts'
import type { SortedRows } from './sorted-rows.ts'
import { setBaseSnapshot } from './sweep.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { u32 } from '#store/codec/bytes.ts'

/**
 * Makes the snapshot with this id the base state of a store that has no state rows of its own yet. An
 * existing store is emptied first, except that it keeps its blocks if it has merely fallen behind on the same
 * feed. The state of a snapshot that is not verified is served only after a root check.
 */
export function initialiseOnSnapshot(
  kv: KeyValue,
  { compress, ...snapshot }: Omit<BaseSnapshot, 'block'> & { readonly compress: Compressor },
  point: JoinPoint,
): void {
  const awaitsRootCheck = snapshot.isVerified === false && point.identity.holds !== 'index'
  const finish = (tx: WriteTx): void => {
    setBaseSnapshot(tx, { ...snapshot, block: refOf(point.header) }, new Uint8Array(0))
    if (awaitsRootCheck) markUnchecked(tx, { from: 0, to: point.header.number })
  }
  if (rejoinAt(kv, point, { compress, finish })) return

  emptyStore(kv)
  kv.write((tx) => {
    initialiseAtStartBlock(tx, point.identity, point)
    finish(tx)
  })
  kv.sync()
}

export interface FullSnapshot {
  readonly point: JoinPoint
  /** The state rows. Keys are hashed, and a slot's value starts with its unhashed key if that is known. */
  readonly state: SortedRows
  /** The rows of the state's trie. If they are omitted or cannot be read, the trie is built from the state. */
  readonly trieRows?: SortedRows | undefined
  /** Blocks in ascending order, up to the join point's block. Each batch is written in one transaction. */
  readonly blocks: AsyncIterable<readonly Frame[]>
}

/**
 * Clears the store and imports a snapshot's full state and blocks into its own tables.
 *
 * @throws Fault store/state-root if `trie` is set and the state does not match the header's root
 */
export async function fillFromSnapshot(
  kv: KeyValue,
  { point, state, trieRows, blocks }: FullSnapshot,
  { compress, trie }: { readonly compress: Compressor; readonly trie: boolean },
): Promise<void> {
  emptyStore(kv)
  for await (const rows of state) kv.write((tx) => putState(tx, rows))

  let chainFrom = point.header.number
  for await (const frames of blocks) {
    chainFrom = Math.min(chainFrom, frames[0]?.block.header.number ?? chainFrom)
    kv.write((tx) => frames.forEach((frame) => putBlock(sinkInto(tx), frame, compress)))
  }

  // Write the status. If the blocks do not reach back to the cluster's first block, the missing ones count as
  // pruned. A status gives its oldest block as `chainFrom - olderBlocks`, so pruned blocks make `olderBlocks`
  // negative. None of the imported blocks is in the log index yet (`indexed`).
  kv.write((tx) => {
    const isPruned = chainFrom > 0 && readHeader(tx, chainFrom)?.hash !== point.identity.genesisHash
    if (isPruned) putPrunedHashes(tx, point, chainFrom)

    const extent = isPruned ? { chainFrom: 0, olderBlocks: -chainFrom, hasPrunedBlocks: true } : { chainFrom }
    putStatus(tx, { ...firstStatus(refOf(point.header)), ...extent, indexed: Math.max(0, chainFrom - 1) })
    putFeedCursor(tx, point.joined)
  })

  if (trie && trieRows) await putTrieRows(kv, trieRows)
  if (trie) buildFullTrie(kv)

  // Write the identity last, which marks the store as initialised. With pruned blocks, also raise the schema
  // version, because an older release would report those blocks as absent.
  kv.write((tx) => {
    putIdentity(tx, point.identity)
    if (readStatus(tx).hasPrunedBlocks) upgradeSchema(tx)
    tx.remove('meta', INITIALISING_KEY)
  })
  kv.sync()
}

/**
 * Stores the hashes that a store keeps even for pruned blocks: the genesis hash, and the hashes before block
 * `below` that the join point lists.
 */
function putPrunedHashes(tx: WriteTx, { identity, header, hashesBelow }: JoinPoint, below: number): void {
  putParts(tx, 'blockHashes', u32(0), fromHex(identity.genesisHash))

  const first = header.number - hashesBelow.length / HASH_BYTES
  for (let i = 0; first + i < below; i++)
    putParts(tx, 'blockHashes', u32(first + i), hashesBelow.subarray(HASH_BYTES * i, HASH_BYTES * (i + 1)))
}

/** Writes a batch of a snapshot's state rows, each to the table of its kind. */
function putState(tx: WriteTx, rows: readonly Row[]): void {
  const slots = new PreimageWriter(tx)
  for (const row of rows) {
    const kind = kindOf(row.key)
    const { value, preimage } = splitPlainKey(row)

    if (kind === 'code') putParts(tx, 'code', row.key.slice(0, HASH_BYTES), value)
    else if (kind === 'slot') slots.putSlot(row.key, value, preimage)
    else tx.put('accounts', row.key, value)
  }
}

/**
 * Imports a snapshot's trie rows, and compares their root with the head's header. If the snapshot's rows cannot be
 * read, it returns without recording a trie, so that `buildFullTrie` builds one from the state.
 */
async function putTrieRows(kv: KeyValue, stream: SortedRows): Promise<void> {
  try {
    for await (const rows of stream)
      kv.write((tx) => rows.forEach(({ key, value }) => tx.append('trie', key, value)))
  } catch (error) {
    if (error instanceof Fault && error.code.startsWith('snapshot/')) return
    throw error
  }

  kv.write((tx) => {
    const status = readStatus(tx)
    putTrie(tx, status, compareRoot(tx, status))
  })
}
