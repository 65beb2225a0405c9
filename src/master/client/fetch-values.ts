/**
 * Reads the values of accounts and slots at a block with plain calls, such as `eth_getStorageAt`. These also
 * work at blocks that are too old for the node's `eth_getProof`. The values are returned as *claims*: the
 * node's word on an account, which the master still has to prove against a state root.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { jsonBigint, jsonBytes, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { AccountClaim } from '#ethereum/chain/proof/claims.ts'
import type { StateKeys } from '#ethereum/chain/proof/state-keys.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex, type Hex } from '#base/lib/bytes.ts'
import type { ExecutionClient } from './client.ts'
import { decodeState, mapInBatches } from './fetch-proofs.ts'

/** A claim that states all fields of its account. */
export type ReadAccount = AccountClaim & { readonly isEmpty: boolean }

/**
 * Reads the values of `keys` after a block. It costs a call for each account and each slot.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchValues(
  client: ExecutionClient,
  keys: StateKeys,
  blockHash: BlockHash,
): Promise<ReadAccount[]> {
  const at = { blockHash }
  const accounts = await mapInBatches([...keys.keys()], async (address) => {
    const info = await fetchAccountInfo(client, address, at)
    return { address, slots: new Map<Hex, Uint8Array>(), ...decodeState(address, () => fieldsOf(info)) }
  })

  const slots = accounts.flatMap((account) =>
    [...(keys.get(account.address) ?? [])].map((key) => ({ account, key })),
  )
  await mapInBatches(slots, async ({ account, key }) => {
    const value = await client.call('eth_getStorageAt', [account.address, key, at])
    account.slots.set(
      key,
      decodeState(account.address, () => bigintTo(jsonBigint(value, 'a slot'), 32)),
    )
  })

  return accounts.map((account) => ({ ...account, address: fromHex(account.address) }))
}

/** Reads an account with `eth_getAccountInfo`, or with three calls if the node lacks that method. */
async function fetchAccountInfo(client: ExecutionClient, address: Hex, at: object): Promise<unknown> {
  const outcome = await client.request('eth_getAccountInfo', [address, at])
  if ('result' in outcome && outcome.result !== null) return outcome.result

  // Send one call at a time, because `mapInBatches` counts each account as one place in the node's queue.
  const balance = await client.call('eth_getBalance', [address, at])
  const nonce = await client.call('eth_getTransactionCount', [address, at])
  const code = await client.call('eth_getCode', [address, at])
  return { balance, nonce, code }
}

function fieldsOf(info: unknown) {
  const json = jsonObject(info, 'an account')
  const nonce = BigInt.asUintN(64, jsonBigint(json['nonce'], 'nonce'))
  const balance = jsonBigint(json['balance'], 'balance')
  const code = jsonBytes(json['code'], 'code')

  const isEmpty = nonce === 0n && balance === 0n && code.length === 0
  return { nonce, balance, code, codeHash: keccak256(code), isEmpty }
}
