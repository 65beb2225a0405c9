/**
 * Verifies a snapshot's rows against its state root in a single pass. Only the code hashes are held in
 * memory.
 */
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { RootBuilder } from '#ethereum/chain/trie/root-builder.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import { codeHashIn } from '#store/rows/rows.ts'
import { encodeAccountLeaf } from '#store/trie/compute-root.ts'
import { kindOf, splitPlainKey } from './keys.ts'
import type { Manifest } from './manifest.ts'
import { sharedBytes } from './page.ts'
import type { SortedRows } from './sorted-rows.ts'

export type Counts = Record<'accounts' | 'slots' | 'codes', number>

/**
 * Recomputes the state root from sorted rows and compares it with `stateRoot`. Also checks that all
 * referenced code is present and that code and plain keys match their hashes.
 *
 * @returns the number of accounts, slots and codes
 * @throws Fault snapshot/unproven on any mismatch
 */
export async function proveRows(
  stream: SortedRows,
  { stateRoot, hasPlainKeys }: Pick<Manifest, 'stateRoot' | 'hasPlainKeys'>,
): Promise<Counts> {
  const prover = new Prover()
  for await (const rows of stream)
    for (const row of rows)
      if (kindOf(row.key) === 'code') prover.code(row)
      else prover.leaf(row.key, hasPlainKeys ? provenValue(row) : row.value)
  const root = toHex(prover.root())
  if (root !== stateRoot) throw unproven(`computed root ${root}, header has ${stateRoot}`)
  return prover.counts
}

class Prover {
  readonly counts: Counts = { accounts: 0, slots: 0, codes: 0 }
  readonly #accounts = new RootBuilder()
  readonly #storage = new RootBuilder()
  /** By code hash. False means that an account references the code, but it has not been seen yet. */
  readonly #hasCode = new Map<Hex, boolean>()
  #owner: Row | undefined

  code({ key, value }: Row): void {
    const hash = toHex(key, 0, HASH_BYTES)
    if (toHex(keccak256(value)) !== hash) throw unproven(`code ${hash} does not match its hash`)
    this.#hasCode.set(hash, true)
    this.counts.codes++
  }

  leaf(key: Uint8Array, value: Uint8Array): void {
    if (kindOf(key) === 'slot') {
      if (this.#owner === undefined || sharedBytes(this.#owner.key, key) < HASH_BYTES)
        throw unproven(`slot ${toHex(key)} has no account`)
      this.#storage.leaf(key.slice(HASH_BYTES), encodeRlp(value))
      this.counts.slots++
      return
    }
    this.#finishOwner()
    this.#owner = { key, value }
    this.counts.accounts++
    const code = codeHashIn(value)
    if (code && !this.#hasCode.has(toHex(code))) this.#hasCode.set(toHex(code), false)
  }

  root(): Uint8Array {
    for (const [hash, isPresent] of this.#hasCode) if (!isPresent) throw unproven(`code ${hash} is missing`)
    this.#finishOwner()
    return this.#accounts.root()
  }

  #finishOwner(): void {
    if (this.#owner)
      this.#accounts.leaf(this.#owner.key, encodeAccountLeaf(this.#owner.value, this.#storage.root()))
  }
}

function provenValue(row: Row): Uint8Array {
  const { preimage, value } = splitPlainKey(row)
  if (preimage === undefined || equalBytes(keccak256(preimage), row.key.slice(-HASH_BYTES))) return value
  throw unproven(`plain key ${toHex(preimage)} does not match its hashed key`)
}

function unproven(reason: string): Fault {
  return new Fault('snapshot/unproven', `snapshot state does not match its block: ${reason}`)
}
