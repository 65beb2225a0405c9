/**
 * Fetches reth's *execution outcome* of a block (`reth_getBlockExecutionOutcome`): the accounts and slots
 * that it has written, as the JSON of reth's `BundleState`. Each account becomes a *claim*, its values after
 * the block according to the node, which the master still has to prove against the state root.
 *
 * reth executes the canonical block of the same number, so after a reorg the outcome may belong to another
 * block.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import {
  type JsonObject,
  jsonBigint,
  jsonFixed,
  jsonNumber,
  jsonObject,
} from '#ethereum/chain/codec/json-fields.ts'
import { codeFromRethJson, isWipedStatus } from '#ethereum/chain/codec/reth-bytecode.ts'
import type { AccountClaim } from '#ethereum/chain/proof/claims.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, equalBytes, toHex } from '#base/lib/bytes.ts'
import type { ExecutionClient } from './client.ts'
import { decodeState, fetchCodes } from './fetch-proofs.ts'

/** An account of an outcome. `needsCode` is true if it has new code that the outcome omits, or has in an unknown form. */
export interface OutcomeAccount {
  readonly claim: AccountClaim
  readonly needsCode: boolean
}

/**
 * Fetches the accounts that a block has written.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchOutcome(
  client: ExecutionClient,
  hash: BlockHash,
): Promise<readonly AccountClaim[]> {
  const outcome = await client.call('reth_getBlockExecutionOutcome', [hash])
  return withNewCode(
    client,
    decodeState(`block ${hash}`, () => decodeOutcome(outcome)),
    hash,
  )
}

/**
 * Decodes the accounts of an outcome, from `reth_getBlockExecutionOutcome` or from reth's subscription
 * `reth_subscribeChainNotifications`.
 *
 * @throws Fault chain/malformed
 */
export function decodeOutcome(outcome: unknown): OutcomeAccount[] {
  const { state, contracts } = jsonObject(jsonObject(outcome, 'the outcome')['bundle'], 'bundle')
  return Object.entries(jsonObject(state, 'state')).map(([address, account]) =>
    claimOf(address, jsonObject(account, 'an account'), jsonObject(contracts ?? {}, 'contracts')),
  )
}

/**
 * Returns the claims of a block's accounts, and fetches the code that they lack with `eth_getCode`.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function withNewCode(
  client: ExecutionClient,
  accounts: readonly OutcomeAccount[],
  hash: BlockHash,
): Promise<readonly AccountClaim[]> {
  const lacking = accounts.filter(({ needsCode }) => needsCode).map(({ claim }) => claim)
  const codes = await fetchCodes(
    client,
    lacking.map(({ address }) => toHex(address)),
    hash,
  )

  const complete = accounts.filter(({ needsCode }) => !needsCode).map(({ claim }) => claim)
  return [...complete, ...lacking.map((claim, i) => ({ ...claim, code: codes[i] }))]
}

/** Decodes one of reth's `BundleAccount`s. `contracts` has the bundle's code by hash. */
function claimOf(text: string, account: JsonObject, contracts: JsonObject): OutcomeAccount {
  const address = jsonFixed(text, 20, 'an address')
  if (account['info'] === null)
    return { claim: { address, exists: false, slots: new Map() }, needsCode: false }

  const info = jsonObject(account['info'], 'info')
  const codeHash = jsonFixed(info['code_hash'], 32, 'code_hash')
  const original = jsonObject(account['original_info'] ?? {}, 'original_info')

  // Decode the code only if it is new, because the outcome also has the code of every written contract.
  const isNewCode = info['code_hash'] !== original['code_hash'] && toHex(codeHash) !== EMPTY_CODE_HASH
  const code = isNewCode
    ? (codeOf(info['code'], codeHash) ?? codeOf(contracts[toHex(codeHash)], codeHash))
    : undefined

  const slots = Object.entries(jsonObject(account['storage'], 'storage')).map(
    ([key, slot]) => [toHex(wordOf(key)), wordOf(jsonObject(slot, 'a slot')['present_value'])] as const,
  )

  const claim = {
    address,
    exists: true,
    // Decode the nonce only if it has changed, because this JSON number is rounded above 2^53. Only a genesis
    // sets a nonce that high.
    nonce: info['nonce'] === original['nonce'] ? undefined : BigInt(jsonNumber(info['nonce'], 'nonce')),
    balance: jsonBigint(info['balance'], 'balance'),
    codeHash,
    code,
    slots: new Map(slots),
    isWiped: isWipedStatus(account['status']),
  }
  return { claim, needsCode: isNewCode && code === undefined }
}

/** Decodes code. Returns undefined if it is absent, or in a form that does not yield the code with this hash. */
function codeOf(json: unknown, hash: Uint8Array): Uint8Array | undefined {
  const code = codeFromRethJson(json)
  return code && equalBytes(keccak256(code), hash) ? code : undefined
}

function wordOf(value: unknown): Uint8Array {
  return bigintTo(jsonBigint(value, 'a storage word'), 32)
}
