/**
 * Prepares the calls that only an execution client can serve: the methods of the pass-through table, and traces
 * with a tracer that replicas lack. A replica pins them, because it knows the blocks and transactions of the served
 * chain. Whether the caller may make such a call is for the gateway to decide.
 */
import { fromHex } from '#lib/bytes.ts'
import { toClientParams } from '#rpc/dialect/client-params.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import type { Call } from '#rpc/envelope.ts'
import { pinParams, type ServedChain } from '#rpc/pass-through/pin.ts'
import type { PassThroughMethod } from '#rpc/pass-through/table.ts'
import { clientTracersOf } from '#rpc/pass-through/tracers.ts'
import { BlockNotYetServed, type RpcContext } from '#replica/rpc/view/rpc-context.ts'

/**
 * Returns the JSON text of the pinned call. A call for a block that a master has announced waits for it. One for
 * a later block stays unpinned, because each method has its own response to that, and the gateway then holds it.
 */
export function passThroughRequest(
  call: Call,
  method: PassThroughMethod,
  { head, snapshot, announcedNumber }: Pick<RpcContext, 'head' | 'snapshot' | 'announcedNumber'>,
): string | BlockNotYetServed {
  const numberOf: ServedChain['numberOf'] = (hash, by) => {
    if (by === 'block') return snapshot.numberOf(hash)
    return snapshot.holds === 'state' ? undefined : snapshot.transaction(fromHex(hash))?.number
  }
  const given = toClientParams(call.method, call.params)
  const pinning = pinParams(method, given, { head, numberOf })
  if (pinning.kind === 'beyondHead' && pinning.isByNumber && pinning.number <= announcedNumber)
    return new BlockNotYetServed(pinning.number)
  const { params, isPinned } = pinning.kind === 'forward' ? pinning : { params: given, isPinned: false }
  // A gateway of an older release has no policy for tracers, and must not find parameters that it could forward.
  const field = clientTracersOf(call).length > 0 ? 'tracerParams' : 'params'
  const at = isPinned ? { number: quantityText(head.head.number), hash: head.head.hash } : undefined
  return JSON.stringify({ method: call.method, [field]: params, at })
}
