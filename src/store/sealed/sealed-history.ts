/**
 * Reads old state from a chain of sealed segments. The value of a key after a block is the one that its first later
 * change replaced. If the chain has no such change, the key has the value that it has after the chain's last block,
 * `top`, which the caller reads from the store.
 */
import { compareBytes, concatBytes } from '#base/lib/bytes.ts'
import type { Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { type Entry, HASH_BYTES, type Range, splitKey, withChanges } from '#store/base-state/entries.ts'
import { type LookupDeps, PageReader } from '#store/chunks/lookup.ts'
import { putU32 } from '#store/codec/bytes.ts'
import type { SlotRange } from '#store/preimages.ts'
import { Tag } from '#store/rows/rows.ts'
import type { ChangedKeys } from '#store/changed-keys.ts'
import { readChangeList } from './change-list.ts'
import { type Chain, isInGapOf, topOf } from './segment.ts'
import { SegmentReader, unavailable } from './segment-reader.ts'
import {
  atBlock,
  blockKey,
  Cleared,
  decodeTimeline,
  Kind,
  keyOfKind,
  keyOfTagged,
  startsWith,
  taggedOf,
} from './timeline.ts'

/** The result of a lookup for a slot of storage that was cleared before the history learned its value. */
export interface UnknownSlot {
  readonly clearedAt: number
}

/** Opens a chain that is not empty. */
export type OpenChain = (chain: Chain) => SealedHistory

/** Creates the function that opens chains. It keeps the segments of the last one open. */
export function createChainOpener(deps: LookupDeps): OpenChain {
  const segmentDeps = { ...deps, pages: new PageReader(deps) }
  let open = new Map<string, SegmentReader>()

  return (chain) => {
    const readers = chain.map((one) => open.get(one.index.hash) ?? new SegmentReader(one, segmentDeps))
    open = new Map(readers.map((reader) => [reader.segment.index.hash, reader]))
    return new SealedHistory(readers)
  }
}

/** An open chain. Its reads throw Fault history/unavailable if a file is missing or damaged. */
export class SealedHistory {
  readonly top: number
  /** Blocks after which the key of the last lookup has the same value. */
  readonly lastRange = { first: 0, last: 0 }
  readonly #chain: Chain
  readonly #readers: readonly SegmentReader[]

  constructor(readers: readonly SegmentReader[]) {
    this.#readers = readers
    this.#chain = readers.map(({ segment }) => segment)
    this.top = topOf(this.#chain)
  }

  /** Returns a tagged key's value after block `number`, or undefined if it has not changed up to `top`. */
  lookUp(tagged: Uint8Array, number: number): Uint8Array | UnknownSlot | undefined {
    const key = keyOfTagged(tagged)
    const probe = atBlock(key, 0)
    let from = number + 1
    this.lastRange.first = number
    this.lastRange.last = this.top

    for (const reader of this.#readers) {
      const { last, unknown } = reader.segment
      if (last.number < from) continue

      putU32(probe, key.length, from)
      const found = reader.seek(probe, from)
      const clearedAt = unknown > 0 && tagged[0] === Tag.slot ? clearedUnseenAt(reader, key, from) : undefined
      if (clearedAt !== undefined && clearedAt < (found?.block ?? Number.POSITIVE_INFINITY))
        return { clearedAt }
      if (found !== undefined) {
        if (unknown === 0 && found.previousBlock >= 0) this.lastRange.first = found.previousBlock
        this.lastRange.last = found.block - 1
        return found.value()
      }
      from = last.number + 1
    }
    return undefined
  }

  /** Like `lookUp`, but throws for an unknown slot. */
  value(tagged: Uint8Array, number: number): Uint8Array | undefined {
    const found = this.lookUp(tagged, number)
    if (found === undefined || found instanceof Uint8Array) return found
    throw unavailable(`this replica lacks the storage that block ${found.clearedAt} has cleared`)
  }

  /** Returns code that a block after `number` has replaced. */
  code(hash: Hash32, number: number): Uint8Array | undefined {
    return this.#constant(keyOfKind(hash, Kind.code), number + 1)
  }

  /** Returns the hash of a block of the chain, or of one that BLOCKHASH can read at its oldest state. */
  blockHash(number: number): Uint8Array | undefined {
    return this.#constant(blockKey(number), number)?.subarray(0, HASH_BYTES)
  }

  isInGap(number: number): boolean {
    return isInGapOf(this.#chain, number)
  }

  /** Returns how many segments a read at block `number` may search. */
  segmentsAfter(number: number): number {
    return this.#after(number).length
  }

  /** Lists the keys that a block of the chain has changed. */
  changedBy(number: number): ChangedKeys {
    return readChangeList(this.#after(number - 1)[0] as SegmentReader, number)
  }

  /**
   * Turns a range of the state after `top` into that after block `number`. The result ends early if a segment has more
   * than `rowsMax` rows in it. It lacks the unknown slots.
   */
  rangeAt(number: number, range: Range, rowsMax: number): Range {
    const { account, slot } = splitKey(range.from)
    const from = slot.length === 0 ? account : keyOfKind(account, Kind.slot, slot)
    const changes: Entry[] = []
    let { to } = range

    // Collect each key's first later change. Of several for one key, `withChanges` keeps the first.
    for (const reader of this.#after(number)) {
      let rows = 0
      for (const row of reader.rowsFrom(from)) {
        const kind = row.key[HASH_BYTES]
        if (kind === Kind.block) break
        if (kind !== Kind.account && kind !== Kind.slot) continue

        const timeline = decodeTimeline(row)
        const key = taggedOf(timeline.key).subarray(1)
        if (rows++ >= rowsMax && compareBytes(range.from, key) < 0 && compareBytes(key, to) < 0) to = key
        if (compareBytes(key, to) >= 0) break

        const value = timeline.versions.find(({ block }) => block > number)?.value
        if (value !== undefined && compareBytes(key, range.from) >= 0)
          changes.push({ ...splitKey(key), value })
      }
    }

    // Always pass a change, because `withChanges` cuts the range at its new end only then.
    return withChanges({ ...range, to }, [...changes, { ...splitKey(to), value: new Uint8Array(0) }])
  }

  /** Lists an account's deleted slots in a range as `account hash ‖ slot`, at most `count` from each segment. */
  deletedSlots({ from, count }: SlotRange): Uint8Array[] {
    const { account, slot } = splitKey(from)
    const prefix = keyOfKind(account, Kind.deleted)

    const keys: Uint8Array[] = []
    for (const reader of this.#readers)
      for (const { key } of reader.rowsFrom(concatBytes(prefix, slot)).take(count)) {
        if (!startsWith(key, prefix)) break
        keys.push(concatBytes(account, key.subarray(prefix.length, prefix.length + HASH_BYTES)))
      }
    return keys
  }

  /** Yields the hashes of an account's slots that were deleted without a known plain key, at least those after `number`. */
  *deletedHashes(account: Hash32, number: number): Generator<Hash32> {
    const prefix = keyOfKind(account, Kind.deletedHash)
    for (const reader of this.#after(number))
      for (const { key } of reader.rowsFrom(prefix)) {
        if (!startsWith(key, prefix)) break
        yield key.slice(prefix.length, prefix.length + HASH_BYTES)
      }
  }

  #after(number: number): SegmentReader[] {
    return this.#readers.filter(({ segment }) => segment.last.number > number)
  }

  /** Reads a constant from the first segment that has it, among those that end at or after a block. */
  #constant(key: Uint8Array, block: number): Uint8Array | undefined {
    for (const reader of this.#after(block - 1)) {
      const value = reader.constant(key)
      if (value !== undefined) return value
    }
    return undefined
  }
}

/** Returns the first block from `from` on that has cleared the storage of a slot's account without listing all of it. */
function clearedUnseenAt(reader: SegmentReader, slotKey: Uint8Array, from: number): number | undefined {
  const key = keyOfKind(slotKey.subarray(0, HASH_BYTES), Kind.cleared)

  // Only the first clearing counts, because a complete one has a version of every slot that was not zero.
  const first = reader.seek(atBlock(key, from), from)
  return first && (first.value()[0] as number) & Cleared.incomplete ? first.block : undefined
}
