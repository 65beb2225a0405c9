/** Offloads heavy calls from an RPC thread to the compute workers, which run them at the same head. */
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { type ByteStream, concatStreams } from '#base/lib/byte-stream.ts'
import type { Spools } from '#base/io/storage/spools.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { resultParts } from '#ethereum/rpc/server/errors.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'
import type { OffloadOutcome, HeavyCall, QueueMethods, OffloaderMethods } from './compute-messages.ts'
import type { Clock } from '#base/io/clock.ts'

/** Runs a call on a compute worker. Never rejects: an aborted call resolves to `failed`. */
export type Offload = (
  call: HeavyCall,
  head: HeadContext,
  caller: {
    readonly signal: AbortSignal
    readonly callerKey?: CallerKey
    readonly timeoutMs?: number
    /** Called with the cost of each fetch of missing state, while the call is still running. */
    readonly onFetch?: (units: number) => void
    /**
     * If true, the call is queued even if the queue is full, because it continues a request that has done
     * work already.
     */
    readonly isAdmitted?: boolean
  },
) => Promise<OffloadOutcome>

/** Connects to the compute queue through `mailbox`. A result that a worker has written to `spools` is returned as a stream. */
export function createOffload(mailbox: ChannelMailbox, spools?: Spools): Offload {
  const queue = new Channel<OffloaderMethods, QueueMethods>(mailbox)
  const fetchListeners = new Map<number, (units: number) => void>()
  let lastId = 0
  queue.serve({ fetching: ({ id, units }) => fetchListeners.get(id)?.(units) })

  return async (
    call,
    head,
    { signal, callerKey, onFetch, timeoutMs = Number.POSITIVE_INFINITY, isAdmitted = false },
  ) => {
    if (signal.aborted) return { kind: 'failed' }

    const id = ++lastId
    const { promise, resolve } = Promise.withResolvers<OffloadOutcome>()
    const onAbort = (): void => {
      queue.notify('cancel', id)
      resolve({ kind: 'failed' })
    }
    signal.addEventListener('abort', onAbort)
    if (onFetch !== undefined) fetchListeners.set(id, onFetch)

    // The queue responds even after an abort. Drop the spool files that nobody will read.
    void queue.request('run', { id, call, head, callerKey, timeoutMs, isAdmitted }).then((outcome) => {
      if ('unfinishedSpool' in outcome) spools?.drop(outcome.unfinishedSpool)
      if ('spool' in outcome && signal.aborted) spools?.drop(outcome.spool)
      resolve(outcome)
    })

    const outcome = await promise
    fetchListeners.delete(id)
    signal.removeEventListener('abort', onAbort)

    if (!('spool' in outcome) || !spools) return outcome
    return { kind: 'responded', item: { ...outcome.item, ...spooledItem(call, spools.read(outcome.spool)) } }
  }
}

/**
 * Wraps `offload` for searches over many blocks, such as `eth_getLogs`, which pause regularly so that other
 * calls get the worker. The wrapper queues a paused search again until it is complete, or its time is up.
 */
export function withScanResumption(offload: Offload, clock: Pick<Clock, 'nowMs'>): Offload {
  return async (call, head, caller) => {
    const untilMs = clock.nowMs() + (caller.timeoutMs ?? Number.POSITIVE_INFINITY)
    let outcome = await offload(call, head, caller)

    while (outcome.kind === 'responded' && outcome.progress !== undefined && clock.nowMs() < untilMs) {
      const timeoutMs = untilMs - clock.nowMs()
      outcome = await offload({ ...call, resumed: outcome.progress, fetches: outcome.fetches }, head, {
        ...caller,
        timeoutMs,
        isAdmitted: true,
      })
    }
    return outcome
  }
}

/** Returns a response that streams a result from its spool file. */
function spooledItem({ idText }: HeavyCall, result: ByteStream): ResponseItem {
  const [open, , close] = resultParts(idText, new Uint8Array(0))
  return { kind: 'streamed', stream: concatStreams([[open], result, [close]]) }
}
