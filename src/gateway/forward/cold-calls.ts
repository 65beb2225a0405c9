/**
 * Gives an EVM call the same response whether a replica had its state (a *warm* call) or not (a *cold* one).
 *
 * A replica that lacks state returns the call to the gateway, which forwards it to a node. The replica
 * fetches that state, and serves later calls itself. A node's error cannot always be translated into the
 * replica's, because it omits the opcode, the address or the amounts. So if the node's response may differ,
 * the call goes back to a replica, which now waits for the state and executes it.
 *
 * Outputs and reverts, which are nearly all responses, are exact and need no second run, unless the call has
 * fees or overrides that nodes apply differently. Any read goes back to a replica if the node has pruned its
 * state.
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
/** Matches the addresses that EIP-1352 reserves for precompiles. */
const PRECOMPILE_RANGE = /^0x0{36}/

interface ColdCallContext {
  readonly limits: CallLimits
  readonly forwarder: Forwarder
  readonly masters: readonly Link[]
  readonly clock: Clock
  /**
   * Whether the whole request may be run again at a newer head. It is false after several such repetitions.
   */
  readonly mayRepeat: boolean
}

/**
 * Sends a `debug_trace*` call back to the replicas, with the instruction to fetch its state and then run it.
 * That applies if a replica lacked the state, and has returned the call without trying to fetch it. A replica
 * is better than a node here, because a node may refuse the trace or use another format.
 *
 * @returns undefined for any other call, or if no replica serves it
 */
export async function traceWithFetchedState(route: CallRoute): Promise<Served | undefined> {
  // `lack` is a replica's report of why it has passed the call on, and `usedClient` means that it has turned
  // to a node for the state. `hasLostNode` means that a call of this request may have crashed a node.
  const { call, lack } = route
  const wasHandedOver = lack?.reason === 'missing_state' && !lack.usedClient && !route.hasLostNode
  if (!wasHandedOver || !call.method.startsWith('debug_trace')) return undefined

  const served = await route.beside({ ...call, requestText: waitingForState(call) }).fromReplicas()
  return served === undefined || isForwarded(served) ? undefined : served
}

/**
 * Returns the response that a replica with the state would give. Returns `response` if a replica's would be
 * the same, or cannot be obtained. In the latter case it may set `route.isStale`, which makes the gateway
 * repeat the request at the next head.
 *
 * @param response what the call has got after it was forwarded
 */
export async function asIfWarm(
  route: CallRoute,
  response: ForwardResponse,
  context: ColdCallContext,
): Promise<Served> {
  const { call, head } = route
  const { limits, forwarder, masters, clock, mayRepeat } = context

  // Keep the response unless a replica lacked the state and a node has responded. Also keep it if the request
  // may have crashed a node (`hasLostNode`), if the replica's own response (`fallback`) was not an error that
  // asks for a retry, or if the call's block is not known to be on the served chain (`held`).
  const isFromNode = !response.isOwn || response.errorKind !== undefined
  const isColdCall = route.lack?.reason === 'missing_state' && isFromNode
  if (!isColdCall || route.hasLostNode || !route.fallback?.isRetryable || !route.pinned.held) return response

  // If the node has pruned the state of the call's block, a replica can still fetch the missing keys at the
  // node's head. For a trace, it has already tried that.
  const isPruned = response.errorKind === 'prunedState' && !call.method.includes('trace')
  if (isPruned || mayDifferWhenWarm(call, response)) {
    limits.caller.explain?.(`executed ${call.method} again on a replica, which fetched the state`)

    // Use only half of the remaining time, and leave the other half for the rest of the request.
    const untilMs = (clock.nowMs() + limits.untilMs) / 2
    const warm = route.beside({ ...call, requestText: waitingForState(call) }, untilMs)
    const served = await warm.fromReplicas()
    if (served !== undefined && !isForwarded(served)) return served
  } else if (!mayTraceAtNextHead(call, masters)) {
    return response
  }

  // No replica has served the call. If the node has moved to another head, have the request repeated at the
  // next served head. Some nodes return state proofs only for their own head, so a replica's fetch can
  // succeed only there.
  route.isStale ||= mayRepeat && (await hasNodeLeft(head, limits, forwarder))
  return response
}

/** Returns true if a replica with the state may respond differently from the node. */
function mayDifferWhenWarm({ method, params }: Call, { kind, errorKind }: ForwardResponse): boolean {
  if (errorKind === 'unknownBlock' || errorKind === 'timeout' || errorKind === 'tooLarge') return false
  // Always repeat an access list, because nodes differ in its order and in the gas that they report.
  if (method === 'eth_createAccessList') return true
  if (method !== 'eth_call' && method !== 'eth_estimateGas') return false

  const [call, , state, block] = Array.isArray(params) ? (params as readonly unknown[]) : []
  const isOutput = kind === 'result' || errorKind === 'reverted'
  // Ignore the fees of an estimate. Each node estimates in its own way, so a second run would not make
  // estimates equal.
  const hasFees = method === 'eth_call' && setsFees(call)
  return !isOutput || hasFees || overridesPrecompile(state) || fieldsOf(block).length > 0
}

/**
 * Returns true if a call has fee fields that nodes treat differently. If the sender cannot pay for the gas,
 * geth rejects the call, whereas reth runs it with less gas. reth also charges the base fee if there is a tip
 * but no fee cap, and shows the real blob base fee to a call with blobs.
 */
function setsFees(call: unknown): boolean {
  const fields = new Map(fieldsOf(call))
  if (fields.has('maxpriorityfeepergas') && !fields.has('maxfeepergas')) return true
  return fields.has('blobversionedhashes') || FEE_FIELDS.some((name) => Number(fields.get(name)) > 0)
}

/**
 * Returns true if a state override names a precompile. geth then disables that precompile, whereas reth does
 * not.
 */
function overridesPrecompile(state: unknown): boolean {
  return fieldsOf(state).some(([address]) => PRECOMPILE_RANGE.test(address))
}

/** Lists the fields that are set, with their names in lower case. */
function fieldsOf(value: unknown): [name: string, value: unknown][] {
  if (!isPlainObject(value)) return []
  return Object.entries(value)
    .filter(([, field]) => field !== null)
    .map(([name, field]) => [name.toLowerCase(), field])
}

/**
 * Returns true for a `debug_traceCall` that a replica may be able to serve at the next head. That is so if a
 * node returns state proofs only for its own head, because the replica's fetch has then probably failed only
 * because that node had moved on. With any other node, the fetch took too long, and would do so again.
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

/**
 * Returns true if the node's head differs from `head`. It asks the node, because a master's status may be out
 * of date.
 */
async function hasNodeLeft({ head }: HeadContext, limits: CallLimits, forward: Forwarder): Promise<boolean> {
  const latest = await forward.request({ method: 'eth_getBlockByNumber', params: ['latest', false] }, limits)
  return latest?.kind === 'result' && JSON.parse(latest.json)?.hash !== head.hash
}
