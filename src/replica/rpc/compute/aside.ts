/**
 * Offloads heavy calls from an RPC thread to the compute workers. A call that exceeds its time on the RPC
 * thread is rerun on a worker, at the same head.
 */
import type { ClientKey } from '#lib/fairness/room.ts'
import type { Mailbox } from '#io/mailbox.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import { type ByteStream, inARow } from '#lib/byte-stream.ts'
import type { Spools } from '#io/storage/spools.ts'
import type { AnswerItem } from '#rpc/answer.ts'
import { resultParts } from '#rpc/errors.ts'
import type { AsideOutcome, ComputeAsk, ComputeReply, HeavyCall } from './compute-messages.ts'

/** Runs a call on a compute worker. Never rejects: an aborted call resolves to `failed`. */
export type Aside = (
  call: HeavyCall,
  head: HeadContext,
  asker: { readonly signal: AbortSignal; readonly client?: ClientKey },
) => Promise<AsideOutcome>

export function createAside(queue: Mailbox<ComputeAsk, ComputeReply>, spools?: Spools): Aside {
  const waiting = new Map<number, (outcome: AsideOutcome) => void>()
  let lastId = 0
  queue.onMessage(({ id, outcome }) => {
    const take = waiting.get(id)
    if (take !== undefined) take(outcome)
    else if ('spool' in outcome) spools?.drop(outcome.spool)
  })
  return async (call, head, { signal, client }) => {
    if (signal.aborted) return { kind: 'failed' }
    const id = ++lastId
    const { promise, resolve } = Promise.withResolvers<AsideOutcome>()
    const gone = (): void => {
      queue.post({ kind: 'cancel', id })
      resolve({ kind: 'failed' })
    }
    waiting.set(id, resolve)
    signal.addEventListener('abort', gone)
    queue.post({ kind: 'run', id, call, head, client })
    try {
      const outcome = await promise
      return 'spool' in outcome && spools
        ? { kind: 'answered', item: spooledItem(call, spools.read(outcome.spool)) }
        : outcome
    } finally {
      waiting.delete(id)
      signal.removeEventListener('abort', gone)
    }
  }
}

function spooledItem({ idText }: HeavyCall, result: ByteStream): AnswerItem {
  const [open, , close] = resultParts(idText, new Uint8Array(0))
  return { kind: 'streamed', stream: inARow([[open], result, [close]]) }
}
