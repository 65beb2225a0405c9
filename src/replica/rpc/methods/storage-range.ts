/** drover_getStorageRange: pages through an account's storage slots at a block, in key order. */
import { Lookup } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { concatBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import { invalidArgument } from '#ethereum/rpc/decode/geth-hex.ts'
import {
  address,
  type BlockSelector,
  blockSelector,
  hexUint,
  LATEST,
  optional,
  readParams,
  required,
  storageKey,
  string,
} from '#ethereum/rpc/decode/params.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { slotsOf } from '#store/preimages.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { type RpcContext, viewAndHeaderAt } from '#replica/rpc/view/rpc-context.ts'

const SLOTS_MAX = replicaRpcLimits.rangeSlotsMax.value
/**
 * The most keys that one page scans, including slots that are set only at other blocks. At this limit the
 * page ends early.
 */
const KEYS_MAX = 16_384
const BATCH_KEYS_MIN = 256
const SHAPE = [
  required(address),
  optional(string, '0x0'),
  optional(hexUint, SLOTS_MAX),
  optional<BlockSelector>(blockSelector, LATEST),
] as const

/**
 * Returns one page of slots and the key at which the next page starts.
 *
 * @throws RpcFailure, and whatever `viewAndHeaderAt` throws
 */
export function storageRange(params: unknown, context: RpcContext): Json {
  const [account, start, limit, selector] = readParams(params, ...SHAPE)
  if (limit < 1 || limit > SLOTS_MAX)
    throw invalidArgument(2, `limit must be between 1 and ${SLOTS_MAX} slots`)

  const { storeView, pace } = context

  // Refuse if the store may not know every key of the account, because the list would be incomplete.
  if (storeView.hasPartialState)
    throw failed(
      'server',
      'listing storage keys requires a cluster that started at genesis: read known slots with eth_getStorageValues',
    )

  const { view, header } = viewAndHeaderAt(context, selector)
  const hash = keccak256(account)
  if (storeView.hasHashOnlySlots(hash, header.number))
    throw failed(
      'server',
      'some storage keys of this account are known only by their hashes: read known slots with eth_getStorageValues',
    )

  // List the keys that the account has at any block, and keep those that are set at this one.
  const storage: [Hex, Hex][] = []
  const value = new Uint8Array(32)
  const keys = keysFrom(concatBytes(hash, storageKey(start)), limit + 1, context)
  let key = keys.next().value
  for (let seen = 0; key !== undefined && seen < KEYS_MAX; seen++) {
    pace()
    if (view.slot(account, key, value) === Lookup.found) {
      if (storage.length === limit) break
      storage.push([toHex(key), toHex(value)])
    }
    key = keys.next().value
  }

  return {
    number: quantityText(header.number),
    hash: header.hash,
    storage: Object.fromEntries(storage),
    next: key === undefined ? null : toHex(key),
  }
}

/**
 * Yields the slots that an account may have, starting at `first`, which is `account hash ‖ slot`. It reads at
 * least `count` keys at a time.
 */
function* keysFrom(
  first: Uint8Array,
  count: number,
  { storeView }: RpcContext,
): Generator<Uint8Array, undefined> {
  const range = slotsOf(first, Math.max(count, BATCH_KEYS_MIN) + 1)
  for (let from: Uint8Array | undefined = first; from !== undefined;) {
    const keys = storeView.plainSlots({ ...range, from })
    // The last key of a full batch starts the next batch.
    from = keys.length === range.count ? keys.pop() : undefined
    for (const key of keys) yield key.subarray(32)
  }
}
