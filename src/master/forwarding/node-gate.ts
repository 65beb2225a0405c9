/**
 * The gate through which every call of a gateway or a replica reaches the node, so that no call can harm it
 * (P11 in docs/internals/promises.md). It checks the parameters as they will be sent, and gives each trace a
 * timeout and each struct logger a size limit.
 *
 * It refuses an *unbounded* call, one whose time or output the node cannot limit
 * (ethereum/rpc/node-load/bounds.ts). The exception is a *trusted* caller, whom the operator has allowed such
 * calls. Before it refuses one, it tries to measure the trace, and checks whether the node could serve the call at all.
 *
 * A result that the size limit has truncated is never returned, because it looks like a complete one.
 */
import { RESPONSE_BYTES_MAX } from '#master/client-limits.ts'
import type { Requester, RpcOutcome } from '#master/client/calls.ts'
import { classifyError, withKind } from '#ethereum/rpc/dialect/client-errors.ts'
import { toClientParams } from '#ethereum/rpc/dialect/client-params.ts'
import { CODE, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import {
  type Bound,
  boundOf,
  refusal,
  UNBOUNDED_CALLS,
  withStructLogLimit,
} from '#ethereum/rpc/node-load/bounds.ts'
import { weightOfSize } from '#ethereum/rpc/node-load/forms.ts'
import { nodeLimits } from '#ethereum/rpc/node-load/limits.ts'
import { measureTrace } from '#ethereum/rpc/node-load/measure-trace.ts'
import { missingDataOutcome } from '#ethereum/rpc/node-load/missing-data.ts'
import {
  timeoutMsOf,
  timeoutText,
  traceOptionsOf,
  withTraceOptions,
} from '#ethereum/rpc/node-load/trace-options.ts'
import { type NodeRequest, WEIGHTS, workloadOf } from '#ethereum/rpc/node-load/workload.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { ResponseSpool } from './response-spool.ts'

/**
 * The weight of a call with struct logs, which take the most memory. By default, the weights of concurrent
 * calls may add up to 16, so a node builds only 16 / 8 = 2 such traces at a time.
 */
const STRUCT_LOGS_WEIGHT = 8
/**
 * The highest `reexec` that an untrusted caller may set, which is how many blocks a node executes to rebuild
 * a state. It is also the nodes' default.
 */
const REEXEC_BLOCKS_MAX = 128
/**
 * The share of the size limit above which logs count as truncated. It is below 1, because Go escapes some
 * characters that JSON.stringify does not.
 */
const CUT_SHARE = 7 / 8
/**
 * A trace of four steps with a `limit` of two. The result has one step if the node's limit is in bytes, and
 * two if it is in steps.
 */
const LIMIT_PROBE = [{ gas: '0x7a120', data: '0x5b5b5b00' }, 'latest', { limit: 2, timeout: '1s' }]
/** The number of transactions that is assumed for a block that cannot be looked up, such as a bad block. */
const FULL_BLOCK_TRANSACTIONS = 1_024
/** For each method that traces a block, the method that returns the block's number of transactions. */
const TRANSACTION_COUNTS: Readonly<Record<string, string>> = {
  debug_traceBlockByNumber: 'eth_getBlockTransactionCountByNumber',
  debug_traceBlockByHash: 'eth_getBlockTransactionCountByHash',
}

/** A call that has been classified. */
export interface GatedCall {
  readonly method: string
  readonly params: readonly unknown[]
  readonly bound: Bound
  /** True if the operator has allowed the caller unbounded work. */
  readonly isTrusted: boolean
  /** Set for trace_*: the node's format. */
  readonly traceFormat?: TraceFormat | undefined
  /**
   * The cost of the call, by which the master limits concurrent expensive calls (forward-permits.ts). It is 0
   * for a cheap call. See `WEIGHTS`.
   */
  readonly weight: number
}

/** Sends the call with these parameters, or a call of another method that prepares it. */
type Send = (params: readonly unknown[], method?: string) => Promise<RpcOutcome>

export interface GateDeps {
  readonly client: Requester
  /** The node's own gas cap, if it is known. 0 means none. */
  readonly gasCap?: () => number | undefined
  /** Returns the node's head as of the last poll. */
  readonly polledHead?: () => BlockRef | undefined
  readonly responseBytesMax?: number | undefined
  /** Changes when the node may have been replaced. */
  readonly connectionId?: () => number | undefined
}

export class NodeGate {
  readonly #deps: GateDeps
  /** The node's response to the probe of each method, and the connection on which it arrived. */
  readonly #probes = new Map<string, { readonly connection: unknown; readonly outcome: RpcOutcome }>()

  constructor(deps: GateDeps) {
    this.#deps = deps
  }

  /**
   * Classifies a call, and puts its parameters into the form that will be sent.
   *
   * @throws RpcFailure if its timeout is invalid, or it has too many blobs
   */
  classify(
    method: string,
    given: readonly unknown[],
    caller: Pick<GatedCall, 'isTrusted' | 'traceFormat'> & {
      readonly blockNumber?: unknown
      readonly hasRun?: unknown
    },
  ): GatedCall {
    const { isTrusted, traceFormat } = caller
    const workload = workloadOf({ method, params: given })

    let params =
      WEIGHTS[workload] > 0 ? (toClientParams(method, given, traceFormat) as readonly unknown[]) : given
    params = withLimitedOptions(method, params, isTrusted)

    // A trace that its parameters do not bound is still bounded if `boundOf` allows that (`needsRun`), and a
    // replica has run the call and found its trace small (`hasRun`).
    const blockNumber =
      typeof caller.blockNumber === 'number' ? caller.blockNumber : this.#deps.polledHead?.()?.number
    const byForm = boundOf({ method, params, blockNumber, nodeTraceFormat: traceFormat }, this.#gasCap())
    const isBoundedByRun = byForm.kind === 'unbounded' && byForm.needsRun && caller.hasRun === true
    const bound: Bound = isBoundedByRun ? { kind: 'bounded' } : byForm

    // The size of an unbounded call does not count if the node will not get that call, or only with a small trace.
    const isChecked = bound.kind === 'unbounded' && !isTrusted
    const weight =
      bound.kind === 'structLogs'
        ? STRUCT_LOGS_WEIGHT
        : Math.max(WEIGHTS[workload], weightOfSize({ method, params }))
    return { method, params, bound, isTrusted, traceFormat, weight: isChecked ? WEIGHTS[workload] : weight }
  }

  #gasCap(): number {
    return this.#deps.gasCap?.() ?? DEFAULT_SETTINGS.callGasMax
  }

  /**
   * Makes a call within its limits. The call must already be counted against the limit on concurrent calls.
   *
   * A bounded call is sent as it is. An unbounded one is sent only for a trusted caller, or if its trace turns out to
   * be small. A call with struct logs is sent with a size limit, and for an untrusted caller it fails if its output may
   * have reached that limit.
   *
   * @throws RpcFailure if the call is refused, or its output is over the limit; and the errors of the node
   */
  async pass(call: GatedCall, send: Send): Promise<RpcOutcome> {
    const { params, bound, isTrusted } = call
    if (bound.kind === 'unbounded' && !isTrusted) {
      const measured = bound.needsRun && (await measureTrace(call, this.#gasCap(), requestWith(send)))
      if (measured === undefined) return this.#refuse(call, bound.what, send)
      return 'error' in measured ? measured : send(measured.params)
    }
    if (bound.kind !== 'structLogs') return send(params)

    // Limit a trusted caller's struct logs only to the largest response. A result truncated there is too
    // large to be received, so it needs no check.
    if (isTrusted)
      return send(withStructLogLimit(call, this.#deps.responseBytesMax ?? RESPONSE_BYTES_MAX) ?? params)

    // Refuse struct logs unless the node can limit them in bytes.
    const probe = await this.#probe('debug_traceCall', LIMIT_PROBE)
    if (structLogsIn(probe)[0]?.length !== 1) return this.#refuse(call, 'the size of its struct logs', send)

    // The limit applies to each transaction, so divide it among those of a block.
    const transactions = bound.of === 'block' ? await this.#transactionCount(call) : 1
    const bytesMax = Math.max(1, Math.floor(nodeLimits.nodeTraceBytesMax.value / transactions))
    const limited = withStructLogLimit(call, bytesMax)
    const outcome = await send(limited ?? params)

    // Fail the call if the limit may have truncated any logs.
    const isSpooled = 'result' in outcome && outcome.result instanceof ResponseSpool
    const isCut = (logs: unknown): boolean => JSON.stringify(logs).length > CUT_SHARE * bytesMax
    if (limited && (isSpooled || structLogsIn(outcome).some(isCut))) {
      const message = `response too large: the node may return ${bytesMax} bytes of struct logs for each transaction of this call. Trace less at once, or set --forward-methods ${UNBOUNDED_CALLS} for the gateway or an API key`
      throw new RpcFailure(withKind({ code: CODE.tooLarge, message }, 'tooLarge'))
    }
    return outcome
  }

  /**
   * Refuses a call with an RpcFailure. If the node lacks the method or the data, returns the node's response
   * instead, because no setting would help then.
   */
  async #refuse(call: GatedCall, what: string, send: Send): Promise<RpcOutcome> {
    const { method } = call
    const isStandard = method.startsWith('debug_') && Object.hasOwn(METHODS, method)
    const probe = await (isStandard ? this.#probe('debug_traceCall', LIMIT_PROBE) : this.#probe(method, []))
    if ('error' in probe && classifyError(probe.error) === 'unsupported') return probe

    const missing = await missingDataOutcome(call, requestWith(send))
    if (missing === undefined) throw new RpcFailure(refusal(what))
    return missing as RpcOutcome
  }

  /**
   * Sends a probe, a call that shows how the node handles a method. Its outcome is cached until the node
   * reconnects, unless it is an error that may be temporary.
   */
  async #probe(method: string, params: readonly unknown[]): Promise<RpcOutcome> {
    const connection = this.#deps.connectionId?.()
    const known = this.#probes.get(method)
    if (known !== undefined && known.connection === connection) return known.outcome

    const outcome = await this.#deps.client.request(method, params)
    const isLasting =
      'result' in outcome ||
      outcome.error.code === CODE.invalidParams ||
      classifyError(outcome.error) === 'unsupported'
    if (isLasting) this.#probes.set(method, { connection, outcome })
    return outcome
  }

  /** Returns the number of transactions in the block that a call traces, but at least 1. */
  async #transactionCount({ method, params: [block] }: GatedCall): Promise<number> {
    const lookup = TRANSACTION_COUNTS[method]
    const outcome = lookup === undefined ? undefined : await this.#deps.client.request(lookup, [block])

    const count = outcome !== undefined && 'result' in outcome && outcome.result
    return typeof count === 'string' && Number(count) >= 0
      ? Math.max(1, Number(count))
      : FULL_BLOCK_TRANSACTIONS
  }
}

function requestWith(send: Send): NodeRequest {
  return (method, params) => send(params, method)
}

/** Gives a trace an explicit timeout, and removes an untrusted caller's `reexec` unless it is within the limit. */
function withLimitedOptions(
  method: string,
  params: readonly unknown[],
  isTrusted: boolean,
): readonly unknown[] {
  const options = params.length > 0 ? traceOptionsOf({ method, params }) : undefined
  if (options === undefined) return params

  const timeout = timeoutText(timeoutMsOf(options))
  const isOverLimit = typeof options.reexec !== 'number' || options.reexec > REEXEC_BLOCKS_MAX
  const changes = isOverLimit && !isTrusted ? { timeout, reexec: undefined } : { timeout }
  return withTraceOptions({ method, params }, changes)
}

/** Lists the struct logs of each transaction in the trace of a transaction, a call or a block. */
function structLogsIn(outcome: RpcOutcome): readonly (readonly unknown[])[] {
  const result = 'result' in outcome ? outcome.result : undefined
  const traces = Array.isArray(result) ? result.map((each) => each?.result) : [result]
  return traces.map((trace) => trace?.structLogs).filter(Array.isArray)
}
