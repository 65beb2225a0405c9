/**
 * Verifies a snapshot's rows against its state root in a single pass. Only the code hashes are held in
 * memory.
 */
import type { SavedRootBuilder } from '#ethereum/chain/trie/root-builder.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import { HASH_BYTES, splitKey } from '#store/base-state/entries.ts'
import { codeHashIn } from '#store/rows/rows.ts'
import { StateRootBuilder } from '#store/trie/compute-root.ts'
import { kindOf, splitPlainKey } from './keys.ts'
import type { Manifest } from './manifest.ts'
import type { SortedRows } from './sorted-rows.ts'

export type Counts = Record<'accounts' | 'slots' | 'codes', number>

/** The state of a `Prover`, as JSON. */
export interface SavedProver {
  readonly after: Hex
  readonly counts: Counts
  readonly accounts: SavedRootBuilder
  readonly storage: SavedRootBuilder
  readonly hasCode: readonly (readonly [Hex, boolean])[]
  readonly owner?: readonly [key: Hex, value: Hex] | undefined
  readonly root?: Hex | undefined
}

/**
 * Recomputes the state root from sorted rows and compares it with `stateRoot`. It also checks that all
 * referenced code is present and matches its hash. If the snapshot stores each slot's *plain* (unhashed) key,
 * it checks those against the hashed keys too.
 */
export class Prover {
  /** The last key that has been read, or `0x`. */
  after: Hex

  readonly #expected: Pick<Manifest, 'stateRoot' | 'hasPlainKeys'>
  readonly #counts: Counts
  readonly #builder: StateRootBuilder

  /**
   * Maps a code hash to whether its code has been read. False means that so far only an account references
   * it.
   */
  readonly #hasCode: Map<Hex, boolean>
  #root: Hex | undefined

  constructor(expected: Pick<Manifest, 'stateRoot' | 'hasPlainKeys'>, saved?: SavedProver) {
    this.after = saved?.after ?? '0x'
    this.#expected = expected
    this.#counts = { accounts: 0, slots: 0, codes: 0, ...saved?.counts }
    this.#builder = new StateRootBuilder(saved && { ...saved, trie: saved.accounts })
    this.#hasCode = new Map(saved?.hasCode)
    this.#root = saved?.root
  }

  /**
   * Reads all rows that follow the key `after`.
   *
   * @returns the number of accounts, slots and codes
   * @throws Fault snapshot/unproven on any mismatch
   */
  async prove(stream: SortedRows): Promise<Counts> {
    const { stateRoot, hasPlainKeys } = this.#expected
    for await (const rows of stream) {
      for (const row of rows) {
        if (kindOf(row.key) === 'code') this.#addCode(row)
        else this.#addLeaf(row.key, hasPlainKeys ? provenValue(row) : row.value)
      }
      if (rows.length > 0) this.after = toHex((rows.at(-1) as Row).key)
    }

    this.#root ??= toHex(this.#finish())
    if (this.#root !== stateRoot) throw unproven(`computed root ${this.#root}, header has ${stateRoot}`)
    return this.#counts
  }

  /** Returns the state from which a new prover can continue. It is not valid once `prove` has failed. */
  save(): SavedProver {
    const { trie: accounts, storage, owner } = this.#builder.save()
    return {
      after: this.after,
      counts: { ...this.#counts },
      accounts,
      storage,
      hasCode: [...this.#hasCode],
      owner,
      root: this.#root,
    }
  }

  #addCode({ key, value }: Row): void {
    const hash = toHex(key, 0, HASH_BYTES)
    if (toHex(keccak256(value)) !== hash) throw unproven(`code ${hash} does not match its hash`)
    this.#hasCode.set(hash, true)
    this.#counts.codes++
  }

  #addLeaf(key: Uint8Array, value: Uint8Array): void {
    if (!this.#builder.add({ ...splitKey(key), value })) throw unproven(`slot ${toHex(key)} has no account`)
    if (kindOf(key) === 'slot') {
      this.#counts.slots++
      return
    }

    this.#counts.accounts++

    const code = codeHashIn(value)
    if (code && !this.#hasCode.has(toHex(code))) this.#hasCode.set(toHex(code), false)
  }

  /** Checks that no referenced code is missing, and returns the state root. */
  #finish(): Uint8Array {
    for (const [hash, isPresent] of this.#hasCode) if (!isPresent) throw unproven(`code ${hash} is missing`)
    return this.#builder.root()
  }
}

/** Returns a row's value without its plain key, after checking that the plain key matches the hashed key. */
function provenValue(row: Row): Uint8Array {
  const { preimage, value } = splitPlainKey(row)
  if (preimage === undefined || equalBytes(keccak256(preimage), row.key.slice(-HASH_BYTES))) return value
  throw unproven(`plain key ${toHex(preimage)} does not match its hashed key`)
}

function unproven(reason: string): Fault {
  return new Fault('snapshot/unproven', `snapshot state does not match its block: ${reason}`)
}
