/** Fetches accounts, storage slots and code from the node with plain RPC calls, without proofs. */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { jsonBigint, jsonBytes } from '#ethereum/chain/codec/json-fields.ts'
import type { StateKeys } from '#ethereum/chain/proof/state-keys.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { UnprovenState } from '#ethereum/evm/stateless/derive-unproven.ts'
import { bigintTo, type Hex, toHex } from '#base/lib/bytes.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { decodeState } from '#master/client/fetch-proofs.ts'

/** Offsets in an encoded account, which is `nonce 8 ‖ balance 32 ‖ code hash 32` with sizes in bytes. */
const BALANCE_AT = 8
const CODE_HASH_AT = 40

/**
 * Fetches the values of `keys` at a block.
 *
 * @param known accounts that need not be fetched again
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchUnprovenState(
  client: ExecutionClient,
  { keys, known }: { readonly keys: StateKeys; readonly known: UnprovenState['accounts'] },
  blockHash: BlockHash,
): Promise<Omit<UnprovenState, 'blockHashes'>> {
  const at = { blockHash }
  const codes: Uint8Array[] = []
  const accounts = new Map(known)
  const slots = new Map<Hex, Map<Hex, Uint8Array>>()

  for (const [address, wanted] of keys) {
    const query = async (method: string, ...more: Hex[]): Promise<unknown> =>
      client.call(method, [address, ...more, at])

    if (!accounts.has(address)) {
      const nonce = await query('eth_getTransactionCount')
      const balance = await query('eth_getBalance')
      const code = await query('eth_getCode')
      decodeState(address, () => {
        const bytes = jsonBytes(code, 'code')
        codes.push(bytes)
        accounts.set(address, accountOf(jsonBigint(nonce, 'nonce'), jsonBigint(balance, 'balance'), bytes))
      })
    }

    // Skip the calls for the slots of an account without code, which are taken to be zero.
    const words = new Map<Hex, Uint8Array>()
    for (const slot of wanted) {
      const value = hasCode(accounts.get(address)) ? await query('eth_getStorageAt', slot) : 0
      const word = decodeState(address, () => bigintTo(jsonBigint(value, 'a slot'), 32))
      words.set(slot, word)
    }
    slots.set(address, words)
  }

  return { accounts, slots, codes }
}

function hasCode(account: Uint8Array | undefined): boolean {
  return account !== undefined && toHex(account, CODE_HASH_AT) !== EMPTY_CODE_HASH
}

/** Encodes an account. Returns undefined for an empty one, which these calls cannot tell from an absent one. */
function accountOf(nonce: bigint, balance: bigint, code: Uint8Array): Uint8Array | undefined {
  if (nonce === 0n && balance === 0n && code.length === 0) return undefined

  const account = new Uint8Array(ACCOUNT_BYTES)
  account.set(bigintTo(nonce, 8))
  account.set(bigintTo(balance, 32), BALANCE_AT)
  account.set(keccak256(code), CODE_HASH_AT)
  return account
}
