/**
 * The lists of methods and tracers in two options. `--prefer-node` sends calls to a node instead of a
 * replica. `--skip-self-check` exempts calls from the gateway's spot checks of replicas against the node
 * (docs/production/move-traffic.md#when-drover-differs-from-the-node).
 */
import { Fault } from '#base/lib/fault.ts'
import { matches } from '#ethereum/rpc/methods/effects.ts'
import { hasTrait, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { boundOf, tracersIn } from '#ethereum/rpc/node-load/bounds.ts'
import { traceOptionsOf } from '#ethereum/rpc/node-load/trace-options.ts'
import type { NodeCall } from '#ethereum/rpc/node-load/workload.ts'
import { REPLICA_TRACERS, TRACER_OPTIONS } from '#ethereum/rpc/pass-through/table.ts'

/** The name of the default tracer in the lists. */
const STRUCT_LOGS = 'structLogs'
const TRACERS: readonly string[] = [...REPLICA_TRACERS, STRUCT_LOGS]
/** Matches the methods that describe the server itself, whose results differ between a replica and a node. */
const ABOUT_SERVER = /^(drover_|web3_clientVersion$|net_(listening|peerCount)$|eth_accounts$)/

export type MethodLists = Readonly<Record<'preferNode' | 'skipSelfCheck', readonly string[]>>

/** The methods for which a replica and a node should give the same result. */
export const SHARED_METHODS: readonly string[] = Object.entries(METHODS)
  .filter(([name, { where, forwarded }]) => where === 'replica' && (forwarded || hasTrait(name, 'constant')))
  .map(([name]) => name)
  .filter((name) => !ABOUT_SERVER.test(name))

/** Returns true if a list has a call's method, or one of its tracers. */
export function isListed(call: NodeCall, list: readonly string[]): boolean {
  if (list.length === 0 || !SHARED_METHODS.includes(call.method)) return false
  const names = [call.method, ...tracersOf(call)]
  return list.some((entry) => names.some((name) => matches(entry, name)))
}

/** Returns false if no call of this method is listed, whatever its parameters are. */
export function mayBeListed(method: string, list: readonly string[]): boolean {
  return list.length > 0 && (TRACER_OPTIONS.has(method) || isListed({ method }, list))
}

/** Returns the entry that lists a call: its tracer if it has one, or else its method. */
export function entryFor(call: NodeCall): string {
  return tracersOf(call)[0] ?? call.method
}

/**
 * Returns true if a node cannot limit the work of calls like this one. Such calls are forwarded only with
 * `--forward-methods unboundedCalls`, unless they have a low gas limit or a small trace.
 */
export function mayBeUnbounded({ method, params }: NodeCall): boolean {
  // Blank the traced call, so that its own gas limit cannot make it bounded. The 0 stands for a node without
  // a gas cap.
  const withoutGas = method === 'debug_traceCall' ? (params as unknown[]).with(0, {}) : params
  return boundOf({ method, params: withoutGas }, 0).kind === 'unbounded'
}

/** Checks both lists. @throws Fault options/invalid if an entry would have no effect */
export function checkMethodLists({ preferNode = [], skipSelfCheck = [] }: Partial<MethodLists>): void {
  checkList('prefer-node', preferNode)
  checkList('skip-self-check', skipSelfCheck)
}

function checkList(flag: string, list: readonly string[]): void {
  const unknown = list.find((entry) => ![...SHARED_METHODS, ...TRACERS].some((name) => matches(entry, name)))
  if (unknown !== undefined)
    throw new Fault(
      'options/invalid',
      `invalid --${flag} entry "${unknown}": name a method that both replicas and nodes serve, a prefix such as trace_*, or one of ${TRACERS.join(', ')}`,
    )
}

function tracersOf(call: NodeCall): string[] {
  const options = traceOptionsOf(call)
  return (options ? tracersIn(options) : []).flatMap(({ tracer = STRUCT_LOGS }) =>
    typeof tracer === 'string' ? tracer : [],
  )
}
