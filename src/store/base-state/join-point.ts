/**
 * A join point lets an empty store start in the middle of a feed. It captures another store at one feed
 * position, without any account state: the head, the fork-choice state and the side-chain frames. The new
 * store cannot undo that head. Therefore only an on-demand replica, which can start over after a reorg, uses
 * a join point whose head is not finalized.
 */
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import {
  rlpBlockRef,
  rlpBytes,
  rlpList,
  rlpNumber,
  rlpOf,
  rlpOfBlockRef,
  rlpPairs,
} from '#ethereum/chain/codec/rlp-fields.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import type { ReadTx, Row } from '#base/io/storage/key-value.ts'
import type { StoreStartBlock, StoreIdentity } from '#store/identity.ts'
import {
  decodeIdentity,
  encodeIdentity,
  FORKS_KEY,
  readIdentity,
  readMachine,
  readStatus,
} from '#store/meta.ts'
import { isRemovedBlockRow } from '#store/progress/removed-blocks.ts'
import { readBlockHash, readHeader } from '#store/rows/chain-rows.ts'
import { getParts } from '#store/parts.ts'
import { HASH_BYTES } from './entries.ts'

/**
 * The maximum number of side-chain rows in a join point. At up to 2 KB each they take 32 MB, half of the
 * largest message. Side-chain frames are dropped once their height is finalized, so a store that has too many
 * can provide a join point later.
 */
const SIDE_ROWS_MAX = 16_384
/**
 * The bounds on the number of block hashes below the head in a join point. The new store must know every
 * block that fork choice tracks (cluster/feed/fork-choice/tree.ts). Those are at least the 1,024 below its
 * highest block, and while finality lags, up to 65,536 (2 MB of hashes) above the finalized block.
 */
export const HASHES_BELOW_MIN = 2_048
const HASHES_BELOW_MAX = 65_536

export interface JoinPoint extends Required<StoreStartBlock> {
  readonly identity: StoreIdentity
}

/**
 * Fetches a join point at or after the feed position `from` from another member.
 *
 * @throws Fault state-sync/no-source
 */
export type FetchJoinPoint = (from: number, signal: AbortSignal) => Promise<JoinPoint>

/**
 * Reads the join point at the store's head. Returns undefined if the store cannot provide one, for example
 * because its side-chain frames are too large.
 */
export function readJoinPoint(tx: ReadTx): JoinPoint | undefined {
  const { heads, position } = readStatus(tx)
  const { head, ...finality } = heads
  const identity = readIdentity(tx)
  const header = readHeader(tx, head.number)
  const machine = readMachine(tx)
  if (!identity || !header || !machine) return undefined

  // A store that keeps only the state, or only transactions and receipts, has stripped the rest from its
  // side-chain frames, so another store cannot start from them.
  if (identity.holds !== undefined) return undefined

  const side = readSideRows(tx)
  if (side === undefined) return undefined

  const unfinalizedBlocks = head.number - finality.finalized.number
  const hashCount = Math.min(Math.max(HASHES_BELOW_MIN, unfinalizedBlocks), HASHES_BELOW_MAX)

  // Include the forks that masters have reported, if any. `machine` is the encoded state of fork choice.
  const forks = getParts(tx, 'meta', FORKS_KEY)
  const joined = { position, machine, finality, side, ...(forks && { forks }) }
  return { identity, header, hashesBelow: readHashesBelow(tx, head.number, hashCount), joined }
}

/** Copies the rows of the side-chain frames. Returns undefined if there are more than `SIDE_ROWS_MAX`. */
function readSideRows(tx: ReadTx): Row[] | undefined {
  const side: Row[] = []
  for (let row = tx.seek('side', new Uint8Array(1)); row; row = tx.next('side')) {
    // Skip the copies of reorged blocks that this store keeps for subscribers. Fork choice does not need them.
    if (isRemovedBlockRow(row.key)) continue

    side.push({ key: row.key.slice(), value: row.value.slice() })
    if (side.length > SIDE_ROWS_MAX) return undefined
  }
  return side
}

/** Reads up to `countMax` block hashes below the block `above`, in ascending order. */
function readHashesBelow(tx: ReadTx, above: number, countMax: number): Uint8Array {
  const hashes = new Uint8Array(HASH_BYTES * Math.min(countMax, above))

  // Fill the array from its end, down to the first block whose hash is not stored.
  let from = hashes.length
  for (let number = above - 1; from > 0; number--) {
    const hash = readBlockHash(tx, number)
    if (hash === undefined) break
    from -= HASH_BYTES
    hashes.set(hash, from)
  }

  return hashes.subarray(from)
}

/** Encodes a join point as RLP. */
export function encodeJoinPoint({ identity, header, hashesBelow, joined }: JoinPoint): Uint8Array {
  const { position, machine, finality, side, forks } = joined
  return encodeRlp([
    encodeIdentity(identity),
    header.rlp,
    hashesBelow,
    rlpOf(position),
    machine,
    rlpOfBlockRef(finality.safe),
    rlpOfBlockRef(finality.finalized),
    side.map(({ key, value }) => [key, value]),
    ...(forks ? [forks] : []),
  ])
}

/**
 * Decodes the output of {@link encodeJoinPoint}.
 *
 * @throws Fault chain/rlp, chain/malformed, store/schema
 */
export function decodeJoinPoint(bytes: Uint8Array): JoinPoint {
  const [identity, header, hashesBelow, position, machine, safe, finalized, side, forks] = rlpList(
    decodeRlp(bytes),
    'a join point',
  )

  return {
    identity: decodeIdentity(rlpBytes(identity, 'identity')),
    header: headerFromRlp(rlpBytes(header, 'header')),
    hashesBelow: rlpBytes(hashesBelow, 'hashes'),
    joined: {
      position: rlpNumber(position, 'position'),
      machine: rlpBytes(machine, 'machine'),
      finality: {
        safe: rlpBlockRef(safe, 'safe'),
        finalized: rlpBlockRef(finalized, 'finalized'),
      },
      side: rlpPairs(side, 'side frames'),
      ...(forks && { forks: rlpBytes(forks, 'forks') }),
    },
  }
}
