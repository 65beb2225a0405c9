/**
 * Server and client for backfill between replicas, so that only one of them requests old blocks from the
 * execution client. The receiver verifies each block.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { encodeBlockFrame } from '#feed/codec/frame.ts'
import { fromHex, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { anySignal } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import { SYNC_BACKOFF_MAX_MS } from '#replica/state-sync/limits.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import type { StateRequester, BackfillBlock } from '#link/codec/state-sync.ts'

/**
 * Returns the block with this hash and its receipts, or an empty response if the store lacks it.
 * @param isBackfilling whether this replica is still backfilling from an execution client, so the block may
 *   arrive later
 */
export function serveBackfillBlock(
  store: Pick<Store, 'snapshot'>,
  hash: Uint8Array,
  isBackfilling: boolean,
): BackfillBlock {
  return inSnapshot(store, (snapshot) => {
    const number = snapshot.numberOf(toHex(hash) as BlockHash) ?? -1
    const frame = number >= snapshot.chainFrom ? snapshot.blockFrame(number) : undefined
    if (frame === undefined) return { frame: new Uint8Array(0), isPending: isBackfilling }
    return { frame: encodeBlockFrame(frame, snapshot.compress), isPending: false }
  })
}

/**
 * Creates a function that requests a block from other replicas. It tries them in order and stays connected to
 * the first that has the block or will have it. If none does, it returns undefined and skips all replicas for
 * a while.
 */
export function createBackfillClient(
  addresses: () => readonly string[],
  {
    call,
    clock,
  }: {
    readonly call: (address: string, signal: AbortSignal) => Promise<StateRequester>
    readonly clock: Clock
  },
  signal: AbortSignal,
): (hash: BlockHash) => Promise<BackfillBlock | undefined> {
  let connection:
    | { readonly address: string; readonly request: Promise<StateRequester>; readonly end: AbortController }
    | undefined
  let skipUntilMs = Number.NEGATIVE_INFINITY
  const dial = (address: string) => {
    const end = new AbortController()
    return { address, end, request: call(address, anySignal(signal, end.signal)) }
  }
  return async (hash) => {
    if (clock.nowMs() < skipUntilMs) return undefined
    for (const address of connection === undefined ? addresses() : [connection.address, ...addresses()]) {
      connection ??= dial(address)
      try {
        const response = await (await connection.request)('block', { hash: fromHex(hash) })
        if (response.frame.length > 0 || response.isPending) return response
      } catch (error) {
        if (!(error instanceof Fault)) throw error
      }
      connection.end.abort()
      connection = undefined
    }
    skipUntilMs = clock.nowMs() + SYNC_BACKOFF_MAX_MS
    return undefined
  }
}
