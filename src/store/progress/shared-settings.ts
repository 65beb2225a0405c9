/**
 * The nodes' settings, such as their gas cap, and the priority fee that they suggested at each recent block.
 * A replica keeps these in memory that its threads share, as an array of 64-bit *cells*. The applier writes
 * them, and RPC and compute threads read them.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { CLIENT_SETTINGS, type ClientSettings } from '#ethereum/chain/client-settings.ts'
import { TRACE_FORMATS, type TraceFormat } from '#ethereum/chain/trace-format.ts'

/** The settings that are shared. Each has the cell at its index. */
const NAMES = [...CLIENT_SETTINGS, 'highestGasCap'] as const
type Learned = ClientSettings & { readonly highestGasCap?: number }

/**
 * The number of blocks whose suggested fees are kept. A gateway's head is rarely more than one block behind a
 * replica's.
 */
const SUGGESTED_BLOCKS_MAX = 64

/** The cells after the settings. `SUGGESTIONS` is the start of a ring with one entry for each block number. */
const REVISION = NAMES.length
const TRACE_FORMAT = REVISION + 1
const SUGGESTIONS = TRACE_FORMAT + 1

/**
 * Offsets within an entry of the ring, whose first cell is the block number. An entry has two fees. One
 * belongs to the first block seen with that number, and the other to all later ones (its *siblings*, from
 * reorgs). The first block keeps its own fee because gateways still serve a head for a moment after a reorg
 * has replaced it.
 */
const FIRST_HASH = 1
const FIRST_TIP = 2
const SIBLING_TIP = 3
const CELLS_PER_NUMBER = 4

export const SHARED_SETTINGS_BYTES = 8 * (SUGGESTIONS + CELLS_PER_NUMBER * SUGGESTED_BLOCKS_MAX)

/** Atomic access to the nodes' settings and suggestions in a SharedArrayBuffer. */
export class SharedSettings {
  /** Each value is stored plus one, so that 0 means not set. */
  readonly #cells: BigInt64Array

  constructor(buffer: SharedArrayBuffer, byteOffset: number) {
    this.#cells = new BigInt64Array(buffer, byteOffset)
  }

  /** Returns a counter that is incremented after each change of the settings. */
  revision(): number {
    return this.#get(REVISION) ?? 0
  }

  /** Returns the settings that the masters have announced. Settings that are not set are left out. */
  learned(): Learned & { readonly traceFormat?: TraceFormat } {
    const entries: [string, unknown][] = NAMES.map((name, i) => [name, this.#get(i)])
    entries.push(['traceFormat', TRACE_FORMATS[this.#get(TRACE_FORMAT) ?? -1]])
    return Object.fromEntries(entries.filter(([, value]) => value !== undefined))
  }

  setLearned(learned: Learned): void {
    for (const [i, name] of NAMES.entries()) this.#set(i, learned[name])
    this.#set(REVISION, this.revision() + 1)
  }

  /** Sets the format of trace_* that the feed was created with. */
  setTraceFormat(format: TraceFormat): void {
    this.#set(TRACE_FORMAT, TRACE_FORMATS.indexOf(format))
    this.#set(REVISION, this.revision() + 1)
  }

  /**
   * Returns the fee that was suggested at a block. Without one, it uses the nearest block below, or else the
   * nearest above. Returns undefined if there is no suggestion at all.
   */
  suggestedTip({ number, hash }: BlockRef): number | undefined {
    const cell = cellOf(number)
    if (this.#get(cell) === number) return this.#tipIn(cell, hash)

    const numbers = Array.from({ length: SUGGESTED_BLOCKS_MAX }, (_, i) => this.#get(cellOf(i)))
    const known = numbers.filter((other) => other !== undefined)
    if (known.length === 0) return undefined

    const below = known.filter((other) => other < number)
    const nearest = below.length > 0 ? Math.max(...below) : Math.min(...known)
    return this.#tipIn(cellOf(nearest), hash)
  }

  /** Records the priority fee that a node suggested at a block. */
  setSuggestedTip({ number, hash }: BlockRef, tip: number): void {
    // Ignore a suggestion from a node that is so far behind that a newer block has this entry of the ring.
    const cell = cellOf(number)
    const known = this.#get(cell)
    if (number < (known ?? 0)) return

    // Take over an entry that is empty or belongs to an older block.
    if (number !== known) {
      this.#set(cell + FIRST_HASH, shortHash(hash))
      this.#set(cell + SIBLING_TIP, undefined)
    }

    const isFirst = this.#get(cell + FIRST_HASH) === shortHash(hash)
    if (isFirst) this.#set(cell + FIRST_TIP, tip)
    else this.#set(cell + SIBLING_TIP, tip)
    this.#set(cell, number)
  }

  clearSuggestedTips(): void {
    for (let i = 0; i < SUGGESTED_BLOCKS_MAX; i++) this.#set(cellOf(i), undefined)
  }

  /**
   * Returns the fee in a ring entry: the first block's if the hash matches, and otherwise that of its
   * siblings, if any.
   */
  #tipIn(cell: number, hash: BlockHash): number | undefined {
    const first = this.#get(cell + FIRST_TIP)
    return this.#get(cell + FIRST_HASH) === shortHash(hash) ? first : (this.#get(cell + SIBLING_TIP) ?? first)
  }

  #get(cell: number): number | undefined {
    const stored = Atomics.load(this.#cells, cell)
    return stored === 0n ? undefined : Number(stored - 1n)
  }

  #set(cell: number, value: number | undefined): void {
    Atomics.store(this.#cells, cell, value === undefined ? 0n : BigInt(value) + 1n)
  }
}

/** Returns the cell of a block's number in the ring of suggestions. */
function cellOf(number: number): number {
  return SUGGESTIONS + CELLS_PER_NUMBER * (number % SUGGESTED_BLOCKS_MAX)
}

/** Returns the last 48 bits of a hash. */
function shortHash(hash: BlockHash): number {
  return Number.parseInt(hash.slice(-12), 16)
}
