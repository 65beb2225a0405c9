/**
 * A state view for a store that started without the state, and so lacks some keys. It reports each missing
 * key, so that the key can be fetched before the next call. Code is looked up by hash but fetched by address,
 * so the view remembers the contracts that it has read.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { copyOf, equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import type { MissingKey } from './missing-keys.ts'

const EMPTY_CODE = fromHex(EMPTY_CODE_HASH)
/** Offset of the code hash in the 72-byte account record. */
const CODE_HASH_AT = 40

export class PartialStateView implements StateView {
  readonly #view: StateView
  readonly #report: (key: MissingKey) => void
  readonly #contracts: { readonly address: Address; readonly codeHash: Uint8Array }[] = []

  constructor(view: StateView, onMissing: (key: MissingKey) => void) {
    this.#view = view
    this.#report = onMissing
  }

  account(address: Address, out: Uint8Array): Lookup {
    const found = this.#view.account(address, out)
    if (found === Lookup.missing) this.#report({ kind: 'account', address: toHex(address) })
    if (found !== Lookup.found) return found

    const codeHash = copyOf(out, CODE_HASH_AT, EMPTY_CODE.length)
    if (!equalBytes(codeHash, EMPTY_CODE))
      this.#contracts.push({ address: copyOf(address, 0, address.length), codeHash })
    return found
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const found = this.#view.slot(address, slot, out)
    if (found === Lookup.missing) this.#report({ kind: 'slot', address: toHex(address), slot: toHex(slot) })
    return found
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    const code = this.#view.code(codeHash)
    if (code !== undefined) return code

    const owner = this.#contracts.find((contract) => equalBytes(contract.codeHash, codeHash))
    if (owner !== undefined) this.#report({ kind: 'code', address: toHex(owner.address) })
    return undefined
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    return this.#view.blockHash(number, out)
  }

  cachedAt(): number | undefined {
    return this.#view.cachedAt?.()
  }
}
