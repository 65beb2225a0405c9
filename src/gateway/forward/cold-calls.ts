/**
 * Gives an EVM call the same response whether or not a replica had its state.
 *
 * A replica that lacks state forwards the call, and serves later ones itself. An execution client's error
 * cannot always be translated into the replica's, because it lacks the opcode, the address or the amounts. So
 * if the client's response may differ, the call goes back to a replica, which fetches the state and executes
 * it. Outputs and reverts, which are nearly all responses, are exact and need no second run, unless the call has
 * fees or overrides that clients apply differently. Any read goes back to a replica if the client has pruned its state.
 */
import { sameBlock } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import { fromUtf8, joinParts, utf8 } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import type { Link } from '#link/client.ts'
import { isPlainObject } from '#rpc/decode/go-struct.ts'
import { waitingForState } from '#rpc/envelope.ts'
import { requirementsOf } from '#gateway/routing/requirements.ts'
import type { Router } from '#gateway/routing/router.ts'
import type { Call } from './calls.ts'
import type { CallLimits } from './endpoint.ts'
import type { Forwarder } from './forward.ts'
import type { ForwardRequest, ForwardResponse } from './master-request.ts'
import { masterStatus } from './master-selector.ts'

const FEE_FIELDS = ['gasprice', 'maxfeepergas', 'maxpriorityfeepergas']
/** The addresses that EIP-1352 reserves. */
const PRECOMPILE_RANGE = /^0x0{36}/

/**
 * Returns true if the execution client has pruned a state that is within a replica's history, but of which that
 * replica lacks some keys. It can fetch them at its head. A trace has tried that already.
 */
export function needsReplicaHistory(
  { method, reason }: ForwardRequest,
  { errorKind }: ForwardResponse,
): boolean {
  return errorKind === 'prunedState' && reason === 'missing_state' && !method.includes('trace')
}

/** Returns true if a replica with the state may respond differently from the execution client. */
export function mayDifferWhenWarm({ method, params }: Call, { kind, errorKind }: ForwardResponse): boolean {
  if (errorKind === 'unknownBlock' || errorKind === 'timeout' || errorKind === 'tooLarge') return false
  // Clients differ in the order of the list and in the gas that they report.
  if (method === 'eth_createAccessList') return true
  if (method !== 'eth_call' && method !== 'eth_estimateGas') return false
  const [call, , state, block] = Array.isArray(params) ? (params as readonly unknown[]) : []
  const isOutput = kind === 'result' || errorKind === 'reverted'
  // Each client estimates in its own way, so a second run for the fees would not make estimates equal.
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
 * Executes a call on a replica at `head`, after the replica has fetched the state that the call reads.
 *
 * @returns the JSON text of the response, or undefined if the state cannot be fetched in time
 */
export async function executeOnReplica(
  call: Call,
  { head, untilMs, caller }: CallLimits & { readonly head: HeadContext },
  { router, clock }: { readonly router: Router; readonly clock: Clock },
): Promise<string | undefined> {
  const { signal, client, explain, traceparent } = caller
  explain?.(`executed ${call.method} again on a replica, which fetched the state`)
  const routed = await router.route(utf8(waitingForState(call)), {
    minBlock: 0,
    untilMs: (clock.nowMs() + untilMs) / 2, // the other half is for the rest of the body
    caller: { signal, client, explain, traceparent, burst: { head } },
    repeatable: true,
    replicasOnly: true,
    needs: requirementsOf(call.method),
  })
  if (routed.kind !== 'response' || routed.response.block === undefined) return undefined
  const [item] = routed.response.items
  if (!(['head', 'safe', 'finalized'] as const).every((tag) => sameBlock(routed.head[tag], head[tag])))
    return undefined
  if (item?.kind === 'streamed') item.stream.cancel()
  if (item?.kind === 'encoded') return fromUtf8(joinParts(item.parts))
  return item?.kind === 'responded' ? item.json : undefined
}

/**
 * Returns true for a traced call that a replica has probably forwarded only because a client that proves just
 * its own head had moved on. Beside other clients, the fetch took too long, and would do so again.
 */
export function mayTraceAtNextHead({ method }: Call, masters: readonly Link[]): boolean {
  return (
    method === 'debug_traceCall' &&
    masters.some((link) => {
      const client = masterStatus(link.lastStatus()?.status)?.client
      return client !== undefined && (client.profile?.oldest.stateproofs ?? -1) >= client.number
    })
  )
}

/** Asks the execution client whether its own head is another block. A master's status would be too late. */
export async function hasClientLeft(
  { head }: HeadContext,
  limits: CallLimits,
  { forward }: { readonly forward: Forwarder },
): Promise<boolean> {
  const latest = await forward.request({ method: 'eth_getBlockByNumber', params: ['latest', false] }, limits)
  return latest?.kind === 'result' && JSON.parse(latest.json)?.hash !== head.hash
}
