/** Compares a state view with the reference model, key by key. */
import { ACCOUNT_BYTES, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { bigintFrom, fromHex } from '#base/lib/bytes.ts'
import { contractAddress } from '#sim/client/genesis.ts'
import { type Model, slotOf } from '#sim/client/model.ts'

const SLOTS_MAX = 6

const account = new Uint8Array(ACCOUNT_BYTES)
const word = new Uint8Array(32)

/**
 * Describes the first difference between `view` and `model`, or returns undefined if they match.
 *
 * @param first for a store with partial state, the state at its start block. A key may be reported as missing
 *   while it still has its value from that state, but never as absent.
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
      return `account ${address} is missing`
    }
    const actualBalance = found === Lookup.found ? bigintFrom(account.subarray(8, 40)) : 0n
    if (actualBalance !== balance) return `the balance of ${address} is ${actualBalance}, expected ${balance}`
    const actualNonce = found === Lookup.found ? Number(bigintFrom(account.subarray(0, 8))) : 0
    if (actualNonce !== nonce) return `the nonce of ${address} is ${actualNonce}, expected ${nonce}`
  }

  const contract = view.account(contractAddress, account)
  if (contract === Lookup.missing) {
    if (first?.code !== model.code) return 'the contract is missing'
  } else if ((contract === Lookup.found) !== (model.code !== undefined)) {
    return `the contract is ${model.code ? 'absent' : 'not deleted'}`
  }

  for (let slot = 1; slot <= SLOTS_MAX; slot++) {
    const expected = model.slots.get(slot) ?? 0n
    if (view.slot(contractAddress, slotOf(slot), word) === Lookup.missing) {
      if (first !== undefined && (first.slots.get(slot) ?? 0n) === expected) continue
      return `slot ${slot} is missing`
    }
    if (bigintFrom(word) !== expected) return `slot ${slot} is ${bigintFrom(word)}, expected ${expected}`
  }
  return undefined
}
