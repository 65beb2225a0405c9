/**
 * Gives an EVM call the same response whether or not a replica had its state.
 *
 * A replica that lacks state forwards the call, and serves later ones itself. A node's error
 * cannot always be translated into the replica's, because it lacks the opcode, the address or the amounts. So
 * if the node's response may differ, the call goes back to a replica, which fetches the state and executes
 * it. Outputs and reverts, which are nearly all responses, are exact and need no second run, unless the call has
 * fees or overrides that nodes apply differently. Any read goes back to a replica if the node has pruned its state.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { waitingForState } from '#ethereum/rpc/server/envelope.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import { clientOf } from '#gateway/routing/members.ts'
import type { Call } from '#gateway/calls/calls.ts'
import type { Forwarder } from './forward.ts'
import { type ForwardResponse, isForwarded } from './master-request.ts'
import type { CallRoute, Served } from './call-route.ts'

const FEE_FIELDS = ['gasprice', 'maxfeepergas', 'maxpriorityfeepergas']
/** The addresses that EIP-1352 reserves. */
const PRECOMPILE_RANGE = /^0x0{36}/

interface ColdCallContext {
  readonly limits: CallLimits
  readonly forwarder: Forwarder
  readonly masters: readonly Link[]
  readonly clock: Clock
  /** False once the body has been repeated several times. */
  readonly mayRepeat: boolean
}

/**
 * Returns a trace to the on-demand replica that has handed it over, if no complete replica has taken it. A node may
 * refuse the trace, or respond in another format.
 */
export async function traceWithFetchedState(route: CallRoute): Promise<Served | undefined> {
  const { call, lack } = route
  const wasHandedOver = lack?.reason === 'missing_state' && !lack.usedClient && !route.hasLostNode
  if (!wasHandedOver || !call.method.startsWith('debug_trace')) return undefined

  const served = await route.beside({ ...call, requestText: waitingForState(call) }).fromReplicas()
  return served === undefined || isForwarded(served) ? undefined : served
}

/** Returns the response that a replica with the state would give, or `response` if that is the same or the best there is. */
export async function asIfWarm(
  route: CallRoute,
  response: ForwardResponse,
  context: ColdCallContext,
): Promise<Served> {
  const { call, head } = route
  const { limits, forwarder, masters, clock, mayRepeat } = context
  const isFromClient = !response.isOwn || response.errorKind !== undefined
  if (
    route.lack?.reason !== 'missing_state' ||
    !isFromClient ||
    route.hasLostNode ||
    !route.fallback?.isRetryable ||
    !route.pinned.held
  )
    return response
  // The replica can fetch the keys of a pruned state at its head. A trace has tried that already.
  const isPruned = response.errorKind === 'prunedState' && !call.method.includes('trace')
  if (isPruned || mayDifferWhenWarm(call, response)) {
    limits.caller.explain?.(`executed ${call.method} again on a replica, which fetched the state`)
    // The other half of the time is for the rest of the body.
    const warm = route.beside(
      { ...call, requestText: waitingForState(call) },
      (clock.nowMs() + limits.untilMs) / 2,
    )
    const served = await warm.fromReplicas()
    if (served !== undefined && !isForwarded(served)) return served
  } else if (!mayTraceAtNextHead(call, masters)) return response
  // A node that proves only its own head can supply the state at the next served head.
  route.isStale ||= mayRepeat && (await hasClientLeft(head, limits, forwarder))
  return response
}

/** Returns true if a replica with the state may respond differently from the node. */
function mayDifferWhenWarm({ method, params }: Call, { kind, errorKind }: ForwardResponse): boolean {
  if (errorKind === 'unknownBlock' || errorKind === 'timeout' || errorKind === 'tooLarge') return false
  // Execution clients differ in the order of the list and in the gas that they report.
  if (method === 'eth_createAccessList') return true
  if (method !== 'eth_call' && method !== 'eth_estimateGas') return false
  const [call, , state, block] = Array.isArray(params) ? (params as readonly unknown[]) : []
  const isOutput = kind === 'result' || errorKind === 'reverted'
  // Each execution client estimates in its own way, so a second run for the fees would not make estimates equal.
  const hasFees = method === 'eth_call' && setsFees(call)
  return !isOutput || hasFees || overridesPrecompile(state) || fieldsOf(block).length > 0
}

/**
 * If the sender cannot pay for the gas, geth rejects the call, and reth runs it with less gas. reth also charges
 * the base fee if there is a tip but no fee cap, and shows a call with blobs the real blob base fee.
 */
function setsFees(call: unknown): boolean {
  const fields = new Map(fieldsOf(call))
  if (fields.has('maxpriorityfeepergas') && !fields.has('maxfeepergas')) return true
  return fields.has('blobversionedhashes') || FEE_FIELDS.some((name) => Number(fields.get(name)) > 0)
}

/** In geth, any override of a precompile's address disables the precompile. In reth, none does. */
function overridesPrecompile(state: unknown): boolean {
  return fieldsOf(state).some(([address]) => PRECOMPILE_RANGE.test(address))
}

/** Lists the fields that are set, with their names in lower case. */
function fieldsOf(value: unknown): [name: string, value: unknown][] {
  if (!isPlainObject(value)) return []
  return Object.entries(value).flatMap(([name, each]) => (each === null ? [] : [[name.toLowerCase(), each]]))
}

/**
 * Returns true for a traced call that a replica has probably forwarded only because a node that proves just
 * its own head had moved on. Beside other nodes, the fetch took too long, and would do so again.
 */
function mayTraceAtNextHead({ method }: Call, masters: readonly Link[]): boolean {
  return (
    method === 'debug_traceCall' &&
    masters.some((link) => {
      const client = clientOf(link)
      return client !== undefined && (client.profile?.oldest.stateproofs ?? -1) >= client.number
    })
  )
}

/** Asks the node whether its own head is another block. A master's status would be too late. */
async function hasClientLeft(
  { head }: HeadContext,
  limits: CallLimits,
  forward: Forwarder,
): Promise<boolean> {
  const latest = await forward.request({ method: 'eth_getBlockByNumber', params: ['latest', false] }, limits)
  return latest?.kind === 'result' && JSON.parse(latest.json)?.hash !== head.hash
}
