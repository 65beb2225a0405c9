/** Handlers for the drover_* namespace, which exposes data that no standard method returns. */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#chain/state-view.ts'
import { bigintFrom, toHex } from '#lib/bytes.ts'
import type { Steps } from '#lib/steps.ts'
import { type BlockSelector, blockSelector, readParams, required } from '#rpc/decode/params.ts'
import { type Json, quantityText } from '#rpc/encode/encode.ts'
import { failed } from '#rpc/errors.ts'
import type { ChangedKeys } from '#store/snapshot.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { type RpcContext, findNumber, headerAt, viewAt } from '#replica/rpc/view/rpc-context.ts'
import { offloadLargeBlock } from './block.ts'
import { storageRange } from './storage-range.ts'
import { forksAfter } from '#chain/fork/later-forks.ts'
import { MISMATCH_KEY } from '#chain/fork/rules.ts'

const KEYS_MAX = replicaRpcLimits.deltaKeysMax.value

export const droverMethods = {
  drover_status(params, { head, snapshot, config }) {
    readParams(params)
    const { cluster, generation } = snapshot.identity()
    const forks = forksAfter(config.json, headerAt({ snapshot }, head.head.number)).filter(
      ({ key }) => key !== MISMATCH_KEY,
    )
    const verified = snapshot.heads.verified.number < head.head.number ? snapshot.heads.verified : head.head
    return {
      cluster,
      generation,
      position: head.position,
      head: refJson(head.head),
      safe: refJson(head.safe),
      finalized: refJson(head.finalized),
      verified: refJson(verified),
      stateFrom: quantityText(snapshot.historyFrom),
      ...(forks.length > 0 && { nextForks: forks.map(({ key, at }) => ({ key, at })) }),
    }
  },
  *drover_getBlockDelta(params, context) {
    const [selector] = readParams(params, required<BlockSelector>(blockSelector))
    const number = findNumber(context, selector)
    if (number === undefined) return null
    const { snapshot, head } = context
    if (number <= snapshot.historyFrom) {
      const range = `${snapshot.historyFrom + 1} to ${head.head.number}`
      throw failed(
        'server',
        `the changes of block ${number} are not available: this replica has them for blocks ${range}`,
      )
    }
    offloadLargeBlock(context, number)
    const keys = snapshot.changedBy(number)
    const count = keys.accounts.length + keys.slots.length
    if (count > KEYS_MAX)
      throw failed('server', `block ${number} changed ${count} keys, more than ${KEYS_MAX}`)
    return {
      ...refJson({ number, hash: snapshot.hashAt(number) as BlockRef['hash'] }),
      ...(yield* valuesAfter(keys, viewAt(context, { kind: 'number', number }), context)),
    }
  },
  drover_getStorageRange: storageRange,
} satisfies Handlers

function refJson({ number, hash }: BlockRef): { readonly number: Json; readonly hash: Json } {
  return { number: quantityText(number), hash }
}

/** Reads the new values of the changed keys. A deleted account is null, and a deleted slot is zero. */
function* valuesAfter(
  { accounts, slots }: ChangedKeys,
  view: StateView,
  { pace, isSliceOver }: RpcContext,
): Steps<Record<'accounts' | 'storage', Json>> {
  const record = new Uint8Array(ACCOUNT_BYTES)
  const account = (address: Uint8Array): Json => {
    pace()
    if (view.account(address, record) !== Lookup.found) return null
    return {
      nonce: quantityText(bigintFrom(record.subarray(0, 8))),
      balance: quantityText(bigintFrom(record.subarray(8, 40))),
      codeHash: toHex(record, 40),
    }
  }
  const value = new Uint8Array(32)
  const storage: Record<string, Record<string, Json>> = {}
  for (const { address, key } of slots) {
    if (isSliceOver?.()) yield
    pace()
    view.slot(address, key, value)
    const ofAccount = (storage[toHex(address)] ??= {})
    ofAccount[toHex(key)] = toHex(value)
  }
  const changed: Record<string, Json> = {}
  for (const address of accounts) {
    if (isSliceOver?.()) yield
    changed[toHex(address)] = account(address)
  }
  return { accounts: changed, storage }
}
