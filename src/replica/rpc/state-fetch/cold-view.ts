/**
 * The state at a block, in a store that began without state. The view reports each missing key, so that the
 * next call finds it. Missing code is known by its hash, but is fetched by the address of an account that has
 * it.
 */
import type { Address, Hash32 } from '#chain/block/block-ref.ts'
import { EMPTY_CODE_HASH, Lookup, type StateView } from '#chain/state-view.ts'
import { equalBytes, fromHex, toHex } from '#lib/bytes.ts'
import type { ColdKey, ColdKeys } from './cold-keys.ts'

const EMPTY_CODE = fromHex(EMPTY_CODE_HASH)
/** Offset within the 72 bytes of an account. */
const CODE_HASH_AT = 40

export class ColdView implements StateView {
  readonly #view: StateView
  readonly #place: Omit<ColdKeys, 'keys'>
  readonly #missed: (cold: ColdKeys) => void
  readonly #contracts: { readonly address: Address; readonly codeHash: Uint8Array }[] = []

  constructor(view: StateView, place: Omit<ColdKeys, 'keys'>, missed: (cold: ColdKeys) => void) {
    this.#view = view
    this.#place = place
    this.#missed = missed
  }

  account(address: Address, out: Uint8Array): Lookup {
    const found = this.#view.account(address, out)
    if (found === Lookup.missing) this.#tell({ kind: 'account', address: toHex(address) })
    if (found === Lookup.found && !equalBytes(out.subarray(CODE_HASH_AT), EMPTY_CODE))
      this.#contracts.push({ address: address.slice(), codeHash: out.slice(CODE_HASH_AT) })
    return found
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const found = this.#view.slot(address, slot, out)
    if (found === Lookup.missing) this.#tell({ kind: 'slot', address: toHex(address), slot: toHex(slot) })
    return found
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    const code = this.#view.code(codeHash)
    if (code !== undefined) return code
    const owner = this.#contracts.find((contract) => equalBytes(contract.codeHash, codeHash))
    if (owner !== undefined) this.#tell({ kind: 'code', address: toHex(owner.address) })
    return undefined
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    return this.#view.blockHash(number, out)
  }

  #tell(key: ColdKey): void {
    this.#missed({ ...this.#place, keys: [key] })
  }
}
