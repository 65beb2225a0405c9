/**
 * Reads the base state of a *partial-state* store, one that started at a recent block without that block's
 * state. Such a store has no rows for the keys that no block has changed since. Their values come from:
 *
 * 1. the *synced state*, a copy of the full state that state sync downloads, or else the chunks of the
 * snapshot on which the store is based;
 * 2. the *base store*, a cache of the keys fetched on demand, if the first source does not cover the key yet.
 *
 * The synced state and the snapshot are skipped while the store's *repair marker*, a row of its metadata,
 * records that the state does not match its root.
 */
import type { Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import type { KeyValue, ReadTx } from '#base/io/storage/key-value.ts'
import type { BaseMarker } from '#store/chunks/base-marker.ts'
import { codeKey, kindOf } from '#store/chunks/keys.ts'
import type { ChunkReader } from '#store/chunks/lookup.ts'
import { getParts } from '#store/parts.ts'
import type { BaseReader, DropCount, ReadonlyBaseStore } from './base.ts'
import { END_KEY, isEnd, type Range, splitKey } from './entries.ts'
import { readRepairMarker, type RepairMarker } from './repair-marker.ts'
import { decodeRange, readPacks, readSyncedValue } from './synced-state.ts'
import { type StateSyncMarker, isValidFor, readSyncMarker, type StoreChain } from './sync-marker.ts'

/** The approximate number of entries in one row of the synced state (a *pack*), or in one page of a chunk. */
const PAGE_ENTRIES = 32
/** The maximum number of hashes of verified code to remember. They take about 2 MB. */
const VERIFIED_CODES_MAX = 16_384

/**
 * The sources of base state: the synced state (`copy`), the base store, and snapshot chunks by manifest id.
 */
export interface BaseSources {
  readonly copy?: Pick<KeyValue, 'read'> | undefined
  readonly base?: ReadonlyBaseStore | undefined
  readonly chunks?: ((id: string) => ChunkReader) | undefined
  /** The hashes of code that has already been verified, so that it is not hashed on every read. */
  readonly verifiedCodes?: Set<string>
}

/** Reads the base state from all of its sources, for one view of the store. The caller must release it. */
export class BaseLayers implements BaseReader {
  /**
   * The record of the synced state's progress, or undefined if there is no synced state that is valid for
   * this chain.
   */
  readonly syncMarker: StateSyncMarker | undefined

  readonly #copy: ReadTx | undefined
  readonly #chunks: ChunkReader | undefined
  readonly #openBase: () => (BaseReader & DropCount) | undefined
  readonly #repair: RepairMarker
  readonly #verifiedCodes: Set<string>

  /** The newest block at which a part of the synced state or the snapshot was read. */
  readonly #readAt: number
  readonly #hasSnapshot: boolean
  #base: (BaseReader & DropCount) | undefined

  constructor(
    { copy, base, chunks, verifiedCodes = new Set() }: BaseSources,
    chain: StoreChain,
    { tx: store, snapshot }: { readonly tx: Pick<ReadTx, 'get'>; readonly snapshot: BaseMarker | undefined },
  ) {
    this.#repair = readRepairMarker(store)
    this.#verifiedCodes = verifiedCodes

    this.#chunks = snapshot && chunks?.(snapshot.id)
    this.#copy = snapshot ? undefined : copy?.read()

    // Use the synced state only if it belongs to the store's chain, and no repair has discarded it. Downloads
    // are numbered, and a repair discards those below `copyNumberMin`.
    const marker = this.#copy && readSyncMarker(this.#copy)
    const isNotDiscarded = marker !== undefined && marker.copyNumber >= this.#repair.copyNumberMin
    this.syncMarker = isNotDiscarded && isValidFor(marker, chain) ? marker : undefined

    this.#readAt = (snapshot?.block ?? this.syncMarker?.readAt)?.number ?? 0
    this.#hasSnapshot = snapshot !== undefined
    this.#openBase = () => (this.#base ??= base?.reader((snapshot?.block ?? chain.first()).hash))
  }

  /**
   * Reads a hashed key, as `BaseReader` does.
   *
   * @param clearedAt the number of a block that clears the key's storage, after the block that is being read.
   * A synced state or snapshot that was read at that block or later lacks the key's old value, and is
   * skipped.
   */
  value(key: Uint8Array, clearedAt = Number.POSITIVE_INFINITY): Uint8Array | undefined {
    if (this.#readAt < clearedAt) return this.#value(key) ?? this.#openBase()?.value(key)

    // The base store has the state of the snapshot's block, which is too new as well. Without a snapshot it has the
    // state of the start block, which still has the old value.
    return this.#hasSnapshot ? undefined : this.#openBase()?.value(key)
  }

  /**
   * Reads code by hash. Code is content-addressed, so it may come even from a synced state that is not valid
   * for this chain. Damaged code counts as missing, because the EVM would cache it under its hash even after
   * a repair.
   */
  code(codeHash: Hash32): Uint8Array | undefined {
    const code = this.#copy
      ? getParts(this.#copy, 'code', codeHash)
      : this.#chunks?.(codeKey(codeHash))?.slice()
    return code?.length && this.#isIntact(code, codeHash) ? code : this.#openBase()?.code(codeHash)
  }

  /**
   * Reads about `entriesMax` entries from the hashed key `from` on. Returns undefined while the synced state is
   * incomplete, or if a chunk is unavailable.
   *
   * @throws Fault state-sync/malformed
   */
  range(from: Uint8Array, entriesMax: number): Range | undefined {
    const pagesMax = Math.ceil(entriesMax / PAGE_ENTRIES)

    // The synced state is complete once the next key to download is the end of the key space.
    if (this.#copy && this.syncMarker && isEnd(this.syncMarker.next))
      return decodeRange(readPacks(this.#copy, this.syncMarker, { from, packsMax: pagesMax }), from)

    const found = this.#chunks?.range(from, pagesMax)
    if (found === undefined) return undefined

    const entries = found.rows
      .filter(({ key }) => kindOf(key) !== 'code')
      .map(({ key, value }) => ({ ...splitKey(key), value }))
    return { from, to: found.to ?? END_KEY, entries }
  }

  /** Counts how often the keys that were fetched on demand have been dropped. A complete synced state needs none. */
  get drops(): number | undefined {
    const isComplete = this.syncMarker !== undefined && isEnd(this.syncMarker.next)
    return isComplete && this.#repair.verdict === 'trusted' ? undefined : this.#openBase()?.drops()
  }

  release(): void {
    this.#copy?.release()
    this.#base?.release()
  }

  /** Reports whether the code matches its hash, and remembers the hash if it does. */
  #isIntact(code: Uint8Array, hash: Hash32): boolean {
    const verified = this.#verifiedCodes
    const key = wordKey(hash)
    if (verified.has(key)) return true

    if (!equalBytes(keccak256(code), hash)) return false

    if (verified.size === VERIFIED_CODES_MAX) verified.clear()
    verified.add(key)
    return true
  }

  /** Reads a key from the synced state or the snapshot. Returns undefined if neither can provide it. */
  #value(key: Uint8Array): Uint8Array | undefined {
    if (this.#repair.verdict !== 'trusted') return undefined

    return this.#copy && this.syncMarker
      ? readSyncedValue(this.#copy, this.syncMarker, key)
      : this.#chunks?.(key)
  }
}
