/** Handlers for the drover_* namespace, which exposes data that no standard method returns. */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type BlockSelector, blockSelector, readParams, required } from '#ethereum/rpc/decode/params.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { CODE, failed } from '#ethereum/rpc/server/errors.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import {
  findNumber,
  ForwardRequired,
  headerAt,
  requireTrustedState,
  SEEKS_MAX,
} from '#replica/rpc/view/rpc-context.ts'
import { offloadLargeBlock } from './block.ts'
import { blockDelta } from './block-delta.ts'
import { stateChanges } from './state-changes.ts'
import { storageRange } from './storage-range.ts'
import { forksAfter } from '#ethereum/chain/fork/later-forks.ts'
import { MISMATCH_KEY } from '#ethereum/chain/fork/rules.ts'

export const droverMethods = {
  drover_status(params, { head, storeView, config }) {
    readParams(params)

    const { cluster, generation } = storeView.identity()

    // List the upcoming forks. Omit `MISMATCH_KEY`, which is announced like a fork, but only means that a
    // node may have other rules than the replicas.
    const forks = forksAfter(config.json, headerAt({ storeView }, head.head.number)).filter(
      ({ key }) => key !== MISMATCH_KEY,
    )
    const verified = storeView.heads.verified.number < head.head.number ? storeView.heads.verified : head.head

    // Ask for the call to be forwarded, with the result attached, so that a gateway can add the other replicas' ranges.
    const result = {
      cluster,
      generation,
      position: head.position,
      head: refJson(head.head),
      safe: refJson(head.safe),
      finalized: refJson(head.finalized),
      verified: refJson(verified),
      stateFrom: quantityText(storeView.historyFrom),
      ...(forks.length > 0 && { nextForks: forks.map(({ key, at }) => ({ key, at })) }),
    }
    throw new ForwardRequired({ reason: 'client_only', result })
  },
  *drover_getBlockDelta(params, context) {
    const [selector] = readParams(params, required<BlockSelector>(blockSelector))
    const number = findNumber(context, selector)
    if (number === undefined) return null

    const { storeView, head } = context
    if (number <= storeView.historyFrom) {
      const range = `${storeView.historyFrom + 1} to ${head.head.number}`
      const message = `the changes of block ${number} are not available: this replica has them for blocks ${range}`
      throw new ForwardRequired({ reason: 'old_state', error: { code: CODE.server, message } })
    }
    if (storeView.isInGap(number) || storeView.isInGap(number - 1))
      throw failed('server', `the changes of block ${number} are not available: it is in a gap of the feed`)
    requireTrustedState(storeView)

    // Move the call to a compute thread if it is slow: if each key takes many seeks in the state history, or
    // the block is large.
    if (storeView.seeksAt(number) > SEEKS_MAX) context.offloadNow?.()
    offloadLargeBlock(context, number)
    return {
      ...refJson({ number, hash: storeView.hashAt(number) as BlockRef['hash'] }),
      ...(yield* blockDelta(number, context)),
    }
  },
  drover_getStateChanges: stateChanges,
  drover_getStorageRange: storageRange,
} satisfies Handlers

function refJson({ number, hash }: BlockRef): { readonly number: Json; readonly hash: Json } {
  return { number: quantityText(number), hash }
}
