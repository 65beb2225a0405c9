/** Compares a view of the state with the plain model, key by key. */
import { ACCOUNT_BYTES, Lookup, type StateView } from '#chain/state-view.ts'
import { bigintFrom, fromHex } from '#lib/bytes.ts'
import { notebook } from '#sim/client/genesis.ts'
import { type Model, slotOf } from '#sim/client/model.ts'

const SLOTS_MAX = 6

const account = new Uint8Array(ACCOUNT_BYTES)
const word = new Uint8Array(32)

/**
 * @param first the state that the store began at, where the store was not given it. A key may be missing as long as
 *   it has the value from there, and never counts as absent.
 */
export function stateDifference(
  view: Pick<StateView, 'account' | 'slot'>,
  model: Model,
  first?: Model,
): string | undefined {
  for (const [address, balance] of model.balances) {
    const nonce = model.nonces.get(address) ?? 0
    const found = view.account(fromHex(address), account)
    if (found === Lookup.missing) {
      if (first?.balances.get(address) === balance && (first.nonces.get(address) ?? 0) === nonce) continue
      return `the account ${address} is missing`
    }
    const has = found === Lookup.found ? bigintFrom(account.subarray(8, 40)) : 0n
    if (has !== balance) return `the balance of ${address} is ${has}, and should be ${balance}`
    const hasNonce = found === Lookup.found ? Number(bigintFrom(account.subarray(0, 8))) : 0
    if (hasNonce !== nonce) return `the nonce of ${address} is ${hasNonce}, and should be ${nonce}`
  }
  for (let slot = 1; slot <= SLOTS_MAX; slot++) {
    const wanted = model.slots.get(slot) ?? 0n
    if (view.slot(notebook, slotOf(slot), word) === Lookup.missing) {
      if (first !== undefined && (first.slots.get(slot) ?? 0n) === wanted) continue
      return `slot ${slot} is missing`
    }
    if (bigintFrom(word) !== wanted) return `slot ${slot} is ${bigintFrom(word)}, and should be ${wanted}`
  }
  return undefined
}
