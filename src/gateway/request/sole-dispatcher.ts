/**
 * The dispatcher of the gateway behind a replica's own port. It gives every call to that replica, which explains what it
 * cannot serve. While the replica is catching up or has stopped following the feed, it serves only reads of finalized blocks,
 * as a gateway without a read lease does (P3 and P4 in docs/internals/promises.md).
 */
import type { SoleReplica } from '#cluster/link/sole-replica.ts'
import { covers } from '#ethereum/chain/part.ts'
import { hasTrait, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { type Call, type Calls, failure, isSettled, readCalls, type Settled } from '#gateway/calls/calls.ts'
import type { Dispatcher } from './dispatcher.ts'
import { type FinalizedReadsDeps, withFinalizedReads } from './finalized-reads.ts'

const SUSPECT_STATE = retryError('suspect_state')
/** The threads behind a port share no filters, so a poll could not rely on finding its filter. */
const FILTERS_UNSUPPORTED: RpcError = {
  code: CODE.methodNotFound,
  message: 'replicas do not support filters: send this request to a gateway',
}

/** @param deps.leased dispatches at the replica's head, and `deps.local` at its finalized block */
export function dispatchToSole(
  replica: SoleReplica,
  deps: Omit<FinalizedReadsDeps, 'finalized'>,
): Dispatcher {
  const { leased, batchCallsMax } = deps

  // Fail the calls that are left once the reads of finalized blocks have been served.
  const refusing: Dispatcher = {
    dispatch(input, limits) {
      const refusal = replica.refusal()
      const refuse = (call: Call) => (refusal ? failure(call, refusal) : call)
      return leased.dispatch(mapCalls(input as Calls, refuse), limits)
    },
  }
  const finalizedOnly = withFinalizedReads({
    ...deps,
    leased: refusing,
    finalized: () => replica.finalizedHead()?.head,
    numberOf: ({ hash, by }) => (by === 'block' ? replica.numberOf(hash) : undefined),
  })

  return {
    dispatch(input, limits) {
      const refusal = replica.refusal()
      const isSuspect = replica.hasSuspectState()
      if (input.kind === 'scan' && refusal === undefined && !isSuspect) return leased.dispatch(input, limits)

      const parsed = input.kind === 'calls' ? input : readCalls(input.body, batchCallsMax())
      if (typeof parsed === 'string') return parsed

      const calls = mapCalls(parsed, (call) => {
        if (call.where === 'filter') return failure(call, FILTERS_UNSUPPORTED)
        if (isSuspect && covers(partReadBy(call.method), 'state')) return failure(call, SUSPECT_STATE)
        if (refusal !== undefined && needsReadyReplica(call)) return failure(call, refusal)
        return call.where === 'replica' ? call : { ...call, where: 'replica' }
      })
      return (refusal === undefined ? leased : finalizedOnly).dispatch(calls, limits)
    },
  }
}

/**
 * Returns true for the calls that a gateway would serve without a lease, but a replica that is not ready must not. Traces
 * would take CPU time from the catch-up, and a proxy may judge a backend by a method with a constant result.
 */
function needsReadyReplica({ method }: Call): boolean {
  return methodOf(method)?.costClass === 'compute' || hasTrait(method, 'constant')
}

function mapCalls(calls: Calls, map: (call: Call) => Call | Settled): Calls {
  return { ...calls, items: calls.items.map((item) => (isSettled(item) ? item : map(item))) }
}
