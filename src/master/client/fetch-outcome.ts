/**
 * Fetches reth's *execution outcome* of a block (`reth_getBlockExecutionOutcome`): the accounts and slots
 * that it has written, as the JSON of revm's `BundleState`. Each account becomes a *claim*, its values after
 * the block according to the node, which the master still has to prove against the state root.
 *
 * reth executes the canonical block of the same number, so after a reorg the outcome may belong to another
 * block.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import {
  type JsonObject,
  jsonBigint,
  jsonBytes,
  jsonFixed,
  jsonNumber,
  jsonObject,
} from '#ethereum/chain/codec/json-fields.ts'
import type { AccountClaim } from '#ethereum/chain/proof/claims.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { bigintTo, concatBytes, toHex } from '#base/lib/bytes.ts'
import type { ExecutionClient } from './client.ts'
import { decodeState, fetchCodes } from './fetch-proofs.ts'

/** The prefix of a delegation's code (EIP-7702). */
const DELEGATION_PREFIX = Uint8Array.of(0xef, 0x01, 0x00)
/** The values of revm's `AccountStatus` that mean that the account's storage was wiped. */
const WIPED_STATUSES: readonly unknown[] = ['Destroyed', 'DestroyedChanged', 'DestroyedAgain']

/** An account of an outcome. `needsCode` is true if it has new code that the outcome omits. */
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

/** Decodes one of revm's `BundleAccount`s. `contracts` has the bundle's code by hash. */
function claimOf(text: string, account: JsonObject, contracts: JsonObject): OutcomeAccount {
  const address = jsonFixed(text, 20, 'an address')
  if (account['info'] === null)
    return { claim: { address, exists: false, slots: new Map() }, needsCode: false }

  const info = jsonObject(account['info'], 'info')
  const codeHash = jsonFixed(info['code_hash'], 32, 'code_hash')
  const original = jsonObject(account['original_info'] ?? {}, 'original_info')

  // Decode the code only if it is new, because the outcome also has the code of every written contract.
  const isNewCode = info['code_hash'] !== original['code_hash'] && toHex(codeHash) !== EMPTY_CODE_HASH
  const code = isNewCode ? codeOf(info['code'] ?? contracts[toHex(codeHash)]) : undefined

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
    isWiped: WIPED_STATUSES.includes(account['status']),
  }
  return { claim, needsCode: isNewCode && code === undefined }
}

/**
 * Decodes revm's `Bytecode`, without the padding at the end of analysed code. Returns undefined for an
 * unknown form.
 */
function codeOf(bytecode: unknown): Uint8Array | undefined {
  const { LegacyAnalyzed: analysed, Eip7702: delegation } = jsonObject(bytecode ?? {}, 'code')

  if (delegation !== undefined) {
    const target = jsonObject(delegation, 'a delegation')['delegated_address']
    return concatBytes(DELEGATION_PREFIX, jsonFixed(target, 20, 'delegated_address'))
  }

  if (analysed === undefined) return undefined
  const { bytecode: padded, original_len: length } = jsonObject(analysed, 'code')
  return jsonBytes(padded, 'bytecode').subarray(0, jsonNumber(length, 'original_len'))
}

function wordOf(value: unknown): Uint8Array {
  return bigintTo(jsonBigint(value, 'a storage word'), 32)
}
