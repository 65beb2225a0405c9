/**
 * Classifies the work that a call makes a node do, so that Drover never overloads the node. Each row of the
 * method tables names a kind of work, its *workload*. That decides the call's limits, how many such calls may
 * run at once, and whether it is retried at another node.
 */
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { isSend, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import type { Workload } from '#ethereum/rpc/pass-through/table.ts'

/** A call as it is sent to a node. Its parameters need not be valid. */
export interface NodeCall {
  readonly method: string
  readonly params?: unknown
}

/** A node's response to a call: a result or an error. */
export interface NodeOutcome {
  readonly result?: unknown
  readonly error?: RpcError
}

/** Sends a call to a node or an upstream. */
export type NodeRequest = (method: string, params: readonly unknown[]) => Promise<NodeOutcome>

/**
 * The weight of each workload. A call with a weight above 0 is *heavy*. A master limits its concurrent heavy
 * calls with a semaphore, from which each takes this many permits.
 */
export const WEIGHTS = {
  read: 0,
  call: 0,
  search: 1,
  simulation: 1,
  bundle: 1,
  dump: 2,
  replay: 2,
  tracedCall: 2,
  unbounded: 2,
} as const satisfies Record<Workload, number>

/** The error of a heavy call whose response was lost. It is not -32005, which client libraries retry. */
export const NODE_LOST: RpcError = {
  code: CODE.server,
  message:
    'the node went away during this request. Its heavy calls were not sent to another one, because they may be the cause',
}

/** Returns the workload of a call. A method that is in no table counts as heavy, unless it submits transactions. */
export function workloadOf(call: NodeCall): Workload {
  const { method } = call
  if (method !== 'eth_getLogs') return methodOf(method)?.workload ?? (isSend(method) ? 'read' : 'dump')

  const { named, range } = needOf(call)
  return named !== undefined || (range !== undefined && range.from === range.to) ? 'read' : 'search'
}

/**
 * Returns true if a call can take enough time or memory to bring a node down. Such a call is sent to one node
 * at a time.
 */
export function isHeavy(call: NodeCall): boolean {
  return WEIGHTS[workloadOf(call)] > 0
}
