/**
 * The side-chain store: holds complete frames that are not canonical, the parts of incomplete frames, and the
 * reason for each frame that failed verification. A master (the *producer*) publishes a frame in one or more
 * *parts*, each of which is a record on the feed.
 *
 * New data stays in memory until a commit writes it in the same transaction as the feed position, so a
 * restart finds exactly the data that fork choice expects. A failed transaction leaves the side-chain store
 * unchanged and can be retried.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { concatBytes, fromHex, fromUtf8, utf8 } from '#base/lib/bytes.ts'

/** Reads side-chain rows from a view or a transaction. */
interface SideReader {
  side(key: Uint8Array): Uint8Array | undefined
}
interface SideWriter extends SideReader {
  putSide(key: Uint8Array, bytes: Uint8Array): void
  removeSide(key: Uint8Array): void
}

/** The parts of a frame that is not complete yet. */
interface Unfinished {
  readonly parts: Uint8Array[]
  /** How many of the parts are already stored. */
  stored: number
}

export class SideChainStore {
  /** The encoded frames that have arrived since the last commit. */
  readonly #frames = new Map<BlockHash, Uint8Array>()
  readonly #rejected = new Map<BlockHash, string>()
  /** The incomplete frames, by producer. */
  readonly #unfinished = new Map<string, Unfinished>()
  /** The keys of stored rows that the next commit deletes. */
  #stale: Uint8Array[] = []
  #newBytes = 0

  /**
   * @param sideHashes the non-canonical blocks in the stored fork-choice state
   * @param unfinished for each producer, how many parts of its incomplete frame fork choice has seen
   */
  constructor(reader: SideReader, sideHashes: readonly BlockHash[], unfinished: ReadonlyMap<string, number>) {
    for (const hash of sideHashes) {
      const reason = reader.side(rejectionKey(hash))
      if (reason !== undefined) this.#rejected.set(hash, fromUtf8(reason))
    }

    for (const [producer, stored] of unfinished) {
      const parts = Array.from({ length: stored }, (_, index) => {
        const bytes = reader.side(partKey(producer, index))
        assertStored(bytes !== undefined, 'the parts that fork choice has seen are stored with its state')
        return Uint8Array.from(bytes)
      })
      this.#unfinished.set(producer, { parts, stored })
    }
  }

  /** Buffers the next part of a producer's frame. */
  keepPart(producer: string, index: number, bytes: Uint8Array): void {
    const unfinished = this.#unfinished.get(producer) ?? { parts: [], stored: 0 }
    assert(unfinished.parts.length === index, 'parts are kept in order')
    unfinished.parts.push(bytes)
    this.#newBytes += bytes.length
    this.#unfinished.set(producer, unfinished)
  }

  /** Discards the parts of a producer's incomplete frame. */
  dropParts(producer: string): void {
    const { parts, stored } = this.#unfinished.get(producer) ?? { parts: [], stored: 0 }
    for (let index = 0; index < stored; index++) this.#stale.push(partKey(producer, index))
    for (const part of parts.slice(stored)) this.#newBytes -= part.length
    this.#unfinished.delete(producer)
  }

  /** Removes a producer's buffered parts and returns them concatenated. */
  takeParts(producer: string): Uint8Array {
    const parts = this.#unfinished.get(producer)?.parts ?? []
    this.dropParts(producer)
    return parts.length === 1 ? (parts[0] as Uint8Array) : concatBytes(...parts)
  }

  putFrame(hash: BlockHash, encoded: Uint8Array): void {
    this.#frames.set(hash, encoded)
    this.#newBytes += encoded.length
  }

  /**
   * Records why a frame failed verification, in place of the frame. The reason survives restarts for as long
   * as the block stays in the side-chain store.
   */
  reject(hash: BlockHash, reason: string): void {
    this.#rejected.set(hash, reason)
  }

  rejectionReason(hash: BlockHash): string | undefined {
    return this.#rejected.get(hash)
  }

  hasRejected(): boolean {
    return this.#rejected.size > 0
  }

  /** Returns a block's encoded frame, from memory or else from the store. */
  frame(hash: BlockHash, reader: SideReader): Uint8Array | undefined {
    return this.#frames.get(hash) ?? reader.side(fromHex(hash))
  }

  /**
   * Releases the frame of a block that has become canonical. The block must be in `obsolete` of the next
   * `write`.
   */
  forget(hash: BlockHash): void {
    this.#frames.delete(hash)
  }

  /**
   * Forgets that a block's frame was rejected. Call it if the feed has lost that frame and now has another
   * one for the block.
   */
  discard(hash: BlockHash): void {
    this.#rejected.delete(hash)
    this.#stale.push(rejectionKey(hash))
  }

  /** Returns the number of bytes buffered since the last commit. */
  newBytes(): number {
    return this.#newBytes
  }

  /**
   * Writes everything except the frames in `obsolete`, which are now canonical or no longer needed. Call
   * `written` after the commit.
   */
  write(writer: SideWriter, obsolete: ReadonlySet<BlockHash>): void {
    for (const key of this.#stale) writer.removeSide(key)

    for (const [producer, { parts, stored }] of this.#unfinished)
      for (let index = stored; index < parts.length; index++)
        writer.putSide(partKey(producer, index), parts[index] as Uint8Array)

    for (const hash of obsolete) if (!this.#frames.has(hash)) writer.removeSide(fromHex(hash))
    for (const [hash, bytes] of this.#frames) if (!obsolete.has(hash)) writer.putSide(fromHex(hash), bytes)
    for (const [hash, reason] of this.#rejected)
      if (obsolete.has(hash)) writer.removeSide(rejectionKey(hash))
      else writer.putSide(rejectionKey(hash), utf8(reason))
  }

  /** Clears the buffered data, once the transaction of `write` has been committed. */
  written(obsolete: ReadonlySet<BlockHash>): void {
    for (const hash of obsolete) this.#rejected.delete(hash)
    this.#stale = []
    this.#newBytes = 0
    this.#frames.clear()
    for (const unfinished of this.#unfinished.values()) unfinished.stored = unfinished.parts.length
  }
}

function rejectionKey(hash: BlockHash): Uint8Array {
  return concatBytes(fromHex(hash), utf8('!'))
}

const PRODUCER_BYTES = 16

/**
 * Builds an 18-byte key, which cannot collide with a block hash. The producer ID is hashed because it may
 * exceed the key size.
 */
function partKey(producer: string, index: number): Uint8Array {
  return concatBytes(keccak256(utf8(producer)).subarray(0, PRODUCER_BYTES), Uint8Array.of(index >> 8, index))
}
