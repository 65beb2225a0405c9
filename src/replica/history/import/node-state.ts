/** Reads old state from a node with plain calls, which an archive serves even where it has no trie. */
import { Fault } from '#base/lib/fault.ts'
import { bigintTo, concatBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { jsonBigint, jsonBytes, jsonFixed, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { classifyError, isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'

const NOBODY = toHex(new Uint8Array(20))
const RANGE_SLOTS = 256
/** The most slots of a destroyed account that are listed. They are held in memory. */
const LISTED_SLOTS_MAX = 1_000_000

/** The masters, through which a replica calls their nodes. */
export interface Nodes {
  /** Lists the masters' addresses. */
  readonly masters: () => readonly string[]
  readonly clientOf: (master: string) => CallClient
}

/**
 * Returns a call's result.
 *
 * @throws Fault backfill/pruned if the node lacks the state, and backfill/unavailable for any other error
 */
export async function ask(call: CallClient, method: string, ...params: unknown[]): Promise<unknown> {
  const { result, error } = await call(method, params)
  if (error === undefined) return result

  const code = isMissingData(classifyError(error)) ? 'backfill/pruned' : 'backfill/unavailable'
  throw new Fault(code, `the node rejected ${method}: ${error.message}`)
}

/** Returns the oldest block from `from` to `to` whose state the node has, or undefined if it lacks even the last. */
export async function oldestState(call: CallClient, from: number, to: number): Promise<number | undefined> {
  const has = (number: number): Promise<boolean> =>
    ask(call, 'eth_getBalance', NOBODY, quantityText(number)).then(
      () => true,
      (error: unknown) =>
        error instanceof Fault && error.code === 'backfill/pruned' ? false : Promise.reject(error),
    )
  if (!(await has(to))) return undefined

  // Do not try the lower end first, because a node that prunes still has the state of its genesis.
  let low = from
  for (let high = to; low < high;) {
    const middle = Math.floor((low + high) / 2)
    if (await has(middle)) high = middle
    else low = middle + 1
  }
  return low
}

/** An account's record of `ACCOUNT_BYTES`, which is undefined for an empty one, and its code. */
export interface ReadAccount {
  readonly record: Uint8Array | undefined
  readonly code: Uint8Array
}

/** Decodes an account from its fields in JSON, which may leave out those that are zero. */
export function accountOf({
  nonce = 0,
  balance = 0,
  code = '0x',
}: Readonly<Record<string, unknown>>): ReadAccount {
  const fields = [bigintTo(jsonBigint(nonce, 'nonce'), 8), bigintTo(jsonBigint(balance, 'balance'), 32)]
  const bytes = jsonBytes(code, 'code')
  const isEmpty = bytes.length === 0 && fields.every((field) => field.every((byte) => byte === 0))
  return { record: isEmpty ? undefined : concatBytes(...fields, keccak256(bytes)), code: bytes }
}

export async function readAccount(
  call: CallClient,
  address: Hex,
  blockHash: BlockHash,
): Promise<ReadAccount> {
  const [nonce, balance, code] = await Promise.all(
    ['eth_getTransactionCount', 'eth_getBalance', 'eth_getCode'].map((method) =>
      ask(call, method, address, { blockHash }),
    ),
  )
  return accountOf({ nonce, balance, code })
}

export async function readSlot(
  call: CallClient,
  { address, slot }: { readonly address: Hex; readonly slot: Hex },
  blockHash: BlockHash,
): Promise<Uint8Array> {
  return wordOf(await ask(call, 'eth_getStorageAt', address, slot, { blockHash }))
}

export function wordOf(value: unknown): Uint8Array {
  return bigintTo(jsonBigint(value, 'a storage word'), 32)
}

/**
 * Lists an account's slots before a block by their hashes, as far as the node can. An archive without old tries lists
 * none, and older blocks must then reveal them.
 */
export async function listStorage(call: CallClient, address: Hex, block: BlockHash) {
  const slots: { readonly hash: Uint8Array; readonly value: Uint8Array }[] = []

  for (let from: unknown = '0x'; typeof from === 'string' && slots.length < LISTED_SLOTS_MAX;) {
    const { result } = await call('debug_storageRangeAt', [block, 0, address, from, RANGE_SLOTS])
    const { storage, nextKey } = jsonObject(result ?? {}, 'a storage range')
    const entries = Object.entries(jsonObject(storage ?? {}, 'storage'))

    for (const [hash, entry] of entries)
      slots.push({
        hash: jsonFixed(hash, 32, 'a slot hash'),
        value: wordOf(jsonObject(entry, 'a slot')['value']),
      })
    from = entries.length > 0 ? nextKey : undefined
  }
  return slots
}
