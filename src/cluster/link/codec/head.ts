/**
 * Codec for heads on the link. A head appears in every status that a member reports to a gateway, and in
 * every request that must be served at a specific head.
 */
import { type HeadMove, MOVE_BLOCKS_MAX } from '#ethereum/chain/block/head-move.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type LinkReader, LinkWriter, malformed } from './bytes.ts'

/**
 * The latest, safe and finalized blocks, with the feed position that decided them. Heads are ordered by
 * position alone.
 */
export interface LinkHead {
  readonly position: number
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

/**
 * Caches the head of a connection's last request and its encoding, because consecutive requests usually refer
 * to the same head.
 */
export interface HeadMemo {
  head?: LinkHead
  bytes: Uint8Array
}

export function createHeadMemo(): HeadMemo {
  return { bytes: new Uint8Array() }
}

export function writeHead(out: LinkWriter, head: LinkHead): void {
  out.u64(head.position).block(head.head).block(head.safe).block(head.finalized)
}

export function writeCachedHead(out: LinkWriter, head: LinkHead, memo: HeadMemo | undefined): void {
  if (memo === undefined) return writeHead(out, head)

  if (memo.head !== head) {
    const fresh = new LinkWriter()
    writeHead(fresh, head)
    memo.head = head
    memo.bytes = fresh.done()
  }
  out.raw(memo.bytes)
}

export function readCachedHead(reader: LinkReader, memo: HeadMemo | undefined): LinkHead {
  if (memo?.head !== undefined && reader.skip(memo.bytes)) return memo.head

  const from = reader.at()
  const head = readHead(reader)
  if (memo !== undefined) {
    memo.head = head
    memo.bytes = reader.since(from)
  }
  return head
}

export function readHead(reader: LinkReader): LinkHead {
  const position = reader.u64()
  const head = reader.block()
  const safe = reader.block()
  const finalized = reader.block()

  // The safe block stays at 0 on a chain that has none. In that case, compare the finalized block with the head.
  const finalizedMax = safe.number === 0 ? head.number : safe.number
  if (finalized.number > finalizedMax || safe.number > head.number)
    throw malformed('head is below its safe or finalized block')
  return { position, head, safe, finalized }
}

/**
 * Maximum number of passed heads in a status. Those are the heads that were decided shortly before the
 * current one.
 */
export const PASSED_HEADS_MAX = 8

export function writePassedHeads(out: LinkWriter, heads: readonly LinkHead[]): void {
  out.u8(heads.length)
  for (const head of heads) writeHead(out, head)
}

export function readPassedHeads(reader: LinkReader): readonly LinkHead[] {
  const count = reader.u8()
  if (count > PASSED_HEADS_MAX) throw malformed(`status lists too many heads (${count})`)
  return Array.from({ length: count }, () => readHead(reader))
}

/**
 * Writes a head move: the blocks that one change of the head has removed and added. Block numbers follow from
 * the common ancestor, so only hashes are written. A move with too many blocks to list is marked as `cut`,
 * and has only its position.
 */
export function writeMove(out: LinkWriter, { position, change, isDirect }: HeadMove): void {
  out.u64(position).flag(change === 'cut')
  if (change === 'cut') return

  out.flag(isDirect === true).block(change.join)
  for (const blocks of [change.removed, change.added]) {
    out.u32(blocks.length)
    for (const { hash } of blocks) out.hash(hash)
  }
}

export function readMove(reader: LinkReader): HeadMove {
  const position = reader.u64()
  if (reader.flag()) return { position, change: 'cut' }

  const isDirect = reader.flag()
  const join = reader.block()
  const removed = readHashes(reader)
  const added = readHashes(reader)
  if (removed.length + added.length > MOVE_BLOCKS_MAX) throw malformed('head move has too many blocks')

  // Number the blocks upwards from the common ancestor. The removed ones are listed newest first.
  const above = (hash: BlockHash, i: number): BlockRef => ({ number: join.number + 1 + i, hash })
  return {
    position,
    change: { join, removed: removed.toReversed().map(above).toReversed(), added: added.map(above) },
    ...(isDirect && { isDirect }),
  }
}

function readHashes(reader: LinkReader): BlockHash[] {
  const count = reader.u32()
  if (count > MOVE_BLOCKS_MAX) throw malformed(`head move has too many blocks (${count})`)
  return Array.from({ length: count }, () => reader.hash())
}
