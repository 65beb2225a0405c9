/**
 * An upstream: a node or provider outside the cluster, which is the last source for the calls that neither a
 * replica nor a master's node can serve. Its responses are unproven, and are marked as such.
 *
 * An upstream must be on the same chain, and must not answer from another branch of it. A block hash in the
 * call ensures the latter. Any other call comes with a served block, `at`, which descends from what the call
 * reads (pin.ts). That block must be canonical at the upstream both before and after the call.
 */
import { toJsonInteger } from '#base/lib/json-integer.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { CircuitBreaker } from '#gateway/routing/circuit-breaker.ts'
import { routingLimits } from '#gateway/routing/limits.ts'
import type { Links } from '#gateway/routing/links.ts'
import { composeAccountInfo } from '#ethereum/rpc/dialect/account-info.ts'
import { isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import type { CallLimits, Reply } from '#gateway/routing/route-loop.ts'
import type { Source } from '#gateway/routing/plan.ts'
import { type ForwardRequest, type ForwardResponse, TOO_LARGE, toForwardResponse } from './master-request.ts'
import type { Endpoint } from './endpoint.ts'
import { windowBlocks } from '#ethereum/chain/block/window.ts'
import { SKEW } from '#cluster/link/client-data.ts'
import {
  type Bound,
  boundOf,
  refusal,
  UNBOUNDED_CALLS,
  withStructLogLimit,
} from '#ethereum/rpc/node-load/bounds.ts'
import { measureTrace } from '#ethereum/rpc/node-load/measure-trace.ts'
import { missingDataOutcome } from '#ethereum/rpc/node-load/missing-data.ts'
import type { NodeRequest } from '#ethereum/rpc/node-load/workload.ts'
import { withTraceOptions } from '#ethereum/rpc/node-load/trace-options.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { hasTraceFormat, probeTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'
import { CODE, type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'

/** How long an upstream's chain id and its list of unsupported methods are cached. */
const INFO_TTL_MS = 600_000
/** How long a call waits for an upstream to get the served head, if there is a further upstream to try. */
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** The timeout of a call at an upstream that is not the last one. */
const FAILOVER_MS = routingLimits.upstreamTimeoutMs.value

const STRUCT_LOGS_BYTES_MAX = routingLimits.upstreamResponseBytesMax.value
const STRUCT_LOGS_TOO_LARGE: ForwardResponse = {
  ...TOO_LARGE,
  json: JSON.stringify({
    code: CODE.tooLarge,
    message: `response too large: an upstream may return ${STRUCT_LOGS_BYTES_MAX} bytes of struct logs. Trace less at once, or set --forward-methods ${UNBOUNDED_CALLS} for the gateway or an API key`,
  }),
}
const PROBE_TIMEOUT_MS = 3_000
/** The gas cap that an upstream is assumed to have. */
const GAS_CAP = DEFAULT_SETTINGS.callGasMax
/** How long a measurement of an upstream's lag is reused. */
const LAG_TTL_MS = 5_000

/**
 * Why an upstream has not served a call, and the outcome for the planner, which chooses the call's next step
 * (routing/plan.ts). The upstream is asked again after `deferred`, but not after `refused`. `lacks` counts as
 * a report that it does not have the data.
 */
const FAILURES = {
  'no response': 'refused',
  'lacks the served head': 'refused',
  'is about to have the served head': 'deferred',
  'wrong chain': 'lacks',
  'lacks the method': 'lacks',
  'lacks the trace format': 'lacks',
  'lacks the data': 'lacks',
} as const
type Failure = keyof typeof FAILURES
/** Whether an upstream is the last one that a call can try. */
type Order = 'earlier' | 'last'

/** What has been learned about an upstream since it was probed at `atMs`. */
interface UpstreamInfo {
  readonly atMs: number
  readonly isOurChain: boolean
  readonly unknownMethods: Set<string>
  /** Its variant of the trace_* API, geth's or reth's, which is probed at the first such call. */
  traces?: { readonly format: TraceFormat | undefined } | undefined
}

interface Deps {
  readonly links: Pick<Links, 'identity'>
  /** Returns the chain's block time, if it is known. */
  readonly blockTimeMs?: () => number | undefined
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: GatewayMetrics
}

export class Upstream {
  /**
   * The upstream as the planner sees it. It is always ready, because it sends no status: only an attempt
   * shows whether it is up.
   */
  readonly source: Source
  readonly endpoint: Endpoint
  readonly #deps: Deps

  /**
   * The circuit breaker. It counts only the failures of the gateway's own probe, which follows each failed
   * call, so that a caller's heavy calls cannot open it.
   */
  readonly #breaker = new CircuitBreaker()
  #info: UpstreamInfo | undefined
  /** Set if a call has failed since the last successful probe. */
  #hasFailed = false
  /**
   * The last block that the upstream lacked, and since when it has lacked every block that it was asked for.
   */
  #lag: { readonly number: number; readonly sinceMs: number } | undefined
  /** The last measurement of how many blocks the upstream is behind. */
  #measured: { readonly blocks: number; readonly atMs: number } | undefined

  constructor(endpoint: Endpoint, deps: Deps) {
    this.source = { id: endpoint.name, tier: 'upstream', state: 'ready', sinceMs: -Infinity }
    this.endpoint = endpoint
    this.#deps = deps
  }

  /** Sends a call to this upstream. Only the last upstream may use all of the request's remaining time. */
  async request(
    call: ForwardRequest,
    { untilMs, caller }: CallLimits,
    order: Order,
  ): Promise<Reply<ForwardResponse>> {
    const ownMs = order === 'last' ? Infinity : this.#deps.clock.nowMs() + FAILOVER_MS
    const response = await this.#request(call, { untilMs: Math.min(untilMs, ownMs), caller }, order)
    if (typeof response !== 'string' && response.errorKind === 'unbounded')
      return { kind: 'lacks', value: response }

    const hasFailed = typeof response === 'string'
    caller.explain?.(`${this.endpoint.name}: ${hasFailed ? response : 'responded'}`)
    if (hasFailed) return { kind: FAILURES[response] }
    return { kind: 'answer', value: { ...response, isUpstream: true } }
  }

  /**
   * Sends a call, and returns its response, or why there is none. Before the call, it checks that the
   * upstream has the right chain, the method and the cluster's variant of trace_*. Both before and after, it
   * checks that the block `at` is canonical there.
   */
  async #request(call: ForwardRequest, limits: CallLimits, order: Order): Promise<ForwardResponse | Failure> {
    const { method, params, at, reportHeadFrom: from } = call
    const info = await this.#probe(limits)
    if (info === undefined) return 'no response'
    if (!info.isOurChain) return 'wrong chain'
    if (info.unknownMethods.has(method)) return 'lacks the method'

    const mismatch = call.traceFormat && (await this.#checkTraceFormat(call, info, limits))
    if (mismatch !== undefined) return mismatch
    const lag = at && (await this.#checkCanonical(at, limits, order))
    if (lag !== undefined) return lag

    const response = await (method === 'eth_getAccountInfo'
      ? this.#accountInfo(params, limits)
      : this.#callWithinBounds(call, limits))
    if (response === undefined) return 'no response'
    if (response.errorKind === 'unbounded') return response
    if (response.errorKind === 'unsupported') return this.#noteRefusal(method, info, limits)

    // Treat null as missing data. It does not prove that an object is absent, because a pruned node returns
    // it too.
    const isAbsent = response.json === 'null' || (response.json === '"0x"' && hasTrait(method, 'raw'))
    if (isMissingData(response.errorKind) || isAbsent) return 'lacks the data'

    // Check the block again, because the upstream may have had a reorg during the call.
    if (at && (await this.#checkCanonical(at, limits, order))) return 'lacks the served head'

    // If the response may depend on the upstream's own head, add that head, so that the gateway can delay the
    // response until it serves that block (hold.ts).
    if (from === undefined) return response
    return (await this.endpoint.withHead({ method, params, from }, response, limits)) ?? 'no response'
  }

  /**
   * Sends a call, and limits its work as a master does for its node, because an upstream may be the operator's own
   * archive node. A call is left unchanged if the operator lets its caller send unlimited work (`isTrusted`).
   */
  async #callWithinBounds(call: ForwardRequest, limits: CallLimits): Promise<ForwardResponse | undefined> {
    const { method, params, mayStream } = call
    const blockNumber = call.blockNumber ?? call.head?.head.number
    const bound = boundOf({ ...call, blockNumber, nodeTraceFormat: call.traceFormat }, GAS_CAP)

    if (call.isTrusted || bound.kind === 'bounded')
      return this.#call(method, params, { ...limits, mayStream })
    if (bound.kind === 'unbounded') return this.#callIfSmall(call, bound, limits)
    if (bound.of === 'block')
      return this.#callIfSmall(call, { what: 'the struct logs of a whole block' }, limits)

    // Limit the struct logs to the largest response that is accepted. Do not stream them, so that a truncated
    // trace is rejected as too large.
    const limited = withStructLogLimit(call, STRUCT_LOGS_BYTES_MAX)
    const response = await this.#call(method, limited ?? withTraceOptions(call, {}), limits)
    return response === TOO_LARGE ? STRUCT_LOGS_TOO_LARGE : response
  }

  /**
   * Sends an unbounded call if its trace turns out to be small. Otherwise refuses it, unless the upstream lacks its
   * data anyway.
   */
  async #callIfSmall(
    call: ForwardRequest,
    { what, needsRun }: Omit<Bound & { kind: 'unbounded' }, 'kind'>,
    limits: CallLimits,
  ): Promise<ForwardResponse | undefined> {
    let hasResponded = true
    const request: NodeRequest = async (method, params) => {
      const response = hasResponded ? await this.#call(method, params, limits) : undefined
      hasResponded = response !== undefined
      return response ? { [response.kind]: JSON.parse(response.json) } : { error: TIMED_OUT }
    }

    const measured = needsRun && (await measureTrace(call, GAS_CAP, request))
    if (measured !== undefined && 'params' in measured)
      return this.#call(call.method, measured.params, { ...limits, mayStream: call.mayStream })

    const outcome = measured ?? (await missingDataOutcome(call, request))
    if (!hasResponded) return undefined
    return outcome
      ? toForwardResponse(outcome)
      : { ...toForwardResponse({ error: refusal(what) }), isOwn: true }
  }

  /**
   * Remembers a method as unsupported if the upstream also refuses it without parameters. It may have refused
   * only this call's parameters, such as one tracer, and that must not disable the method for other callers.
   */
  async #noteRefusal(method: string, info: UpstreamInfo, limits: CallLimits): Promise<Failure> {
    if ((await this.#call(method, [], limits))?.errorKind === 'unsupported') info.unknownMethods.add(method)
    return 'lacks the method'
  }

  /** Sends one request. If there is no response, the upstream is probed again before the next call. */
  async #call(
    method: string,
    params: unknown,
    limits: CallLimits & Pick<ForwardRequest, 'mayStream'>,
  ): Promise<ForwardResponse | undefined> {
    const traceFormat = hasTraceFormat(method) ? this.#info?.traces?.format : undefined
    const response = await this.endpoint.request(method, params, { ...limits, traceFormat })
    if (response === undefined && !limits.caller.signal.aborted) this.#hasFailed = true
    return response
  }

  /** Returns a failure if a trace_* call needs another format than the upstream has. */
  async #checkTraceFormat(
    call: ForwardRequest,
    info: UpstreamInfo,
    limits: CallLimits,
  ): Promise<Failure | undefined> {
    if (!hasTraceFormat(call.method)) return undefined

    info.traces ??= await this.#probeTraces(limits)
    if (info.traces === undefined) return 'no response'
    return info.traces.format === call.traceFormat ? undefined : 'lacks the trace format'
  }

  /** Probes the upstream's format of trace_*. Returns undefined if it has not responded. */
  async #probeTraces(limits: CallLimits): Promise<UpstreamInfo['traces']> {
    let hasResponded = true
    const format = await probeTraceFormat(async (method, params) => {
      const response = await this.#call(method, params, limits)
      hasResponded &&= response !== undefined
      if (response?.kind !== 'error') return undefined
      if (response.errorKind === 'unsupported') return 'unsupported'
      return (JSON.parse(response.json) as RpcError).code
    })
    return hasResponded ? { format } : undefined
  }

  /**
   * Composes `eth_getAccountInfo` from standard methods, because few providers have it, and they refuse it in
   * many ways.
   */
  async #accountInfo(params: unknown, limits: CallLimits): Promise<ForwardResponse | undefined> {
    const composed = await composeAccountInfo(
      (method) => this.#call(method, params, limits),
      (response) => (response?.kind === 'result' ? JSON.parse(response.json) : undefined),
    )
    return 'failure' in composed ? composed.failure : toForwardResponse(composed)
  }

  /**
   * Returns what is known about the upstream, after probing its chain id if that has expired or a call has failed.
   * Returns undefined if the probe fails, or while the circuit breaker is open.
   */
  async #probe(limits: CallLimits): Promise<UpstreamInfo | undefined> {
    const { clock, links, log, metrics } = this.#deps
    if (this.#info && !this.#hasFailed && clock.nowMs() - this.#info.atMs < INFO_TTL_MS) return this.#info
    if (!this.#breaker.admits(clock.nowMs())) return undefined

    const caller = { signal: new AbortController().signal, callerKey: limits.caller.callerKey }
    const request = (method: string, ...params: unknown[]) =>
      this.endpoint.request(method, params, { untilMs: clock.nowMs() + PROBE_TIMEOUT_MS, caller })

    // After a failure, request a block first, because a proxy answers eth_chainId itself even if the nodes
    // behind it hang.
    const hasNode = !this.#hasFailed || (await request('eth_getBlockByNumber', 'latest', false)) !== undefined
    const response = hasNode ? await request('eth_chainId') : undefined
    if (response?.kind !== 'result') {
      if (this.#breaker.failed(clock.nowMs())) metrics.circuitBreakerTrips.add(1, { target: 'upstream' })
      return undefined
    }

    this.#breaker.succeeded()
    this.#hasFailed = false

    const chainId = response.json.replaceAll('"', '')
    const isInteger = /^(0x[\da-f]{1,64}|\d{1,78})$/i.test(chainId)
    const isOurChain = isInteger && toJsonInteger(BigInt(chainId)) === links.identity()?.chainId
    if (!isOurChain)
      log.error('upstream is on a different chain: check --upstreams', { name: this.endpoint.name, chainId })

    this.#info = { atMs: clock.nowMs(), isOurChain, unknownMethods: new Set() }
    return this.#info
  }

  /**
   * Returns a failure unless a block is canonical at the upstream. The call may be retried if the upstream is
   * only a few blocks behind, because it may receive the newest block a little later than the cluster. If
   * there is a further upstream to try, this one gets only `WAIT_MS` to catch up.
   */
  async #checkCanonical(
    at: NonNullable<ForwardRequest['at']>,
    limits: CallLimits,
    order: Order,
  ): Promise<Failure | undefined> {
    const { clock } = this.#deps
    const number = Number(at.number)
    const block = await this.#call('eth_getBlockByNumber', [at.number, false], limits)
    const lacksBlock = block?.json === 'null'
    if (!lacksBlock) {
      // The upstream's lag is over once it no longer lacks the last block that it lacked, or a later one.
      if (number >= (this.#lag?.number ?? 0)) this.#lag = undefined

      const isCanonical = block?.kind === 'result' && JSON.parse(block.json)?.hash === at.hash
      return isCanonical ? undefined : 'lacks the served head'
    }

    // The upstream is behind. Give up on it if it has been so for too long, or by too many blocks.
    const sinceMs = this.#lag?.sinceMs ?? clock.nowMs()
    this.#lag = { number, sinceMs }
    const staysBehind = order !== 'last' && clock.nowMs() >= sinceMs + WAIT_MS
    const lagMax = windowBlocks(SKEW, this.#deps.blockTimeMs?.())
    if (staysBehind || (await this.#lagBehind(number, limits)) > lagMax) return 'lacks the served head'
    return 'is about to have the served head'
  }

  /** Returns by how many blocks the upstream was behind when that was last measured. */
  async #lagBehind(number: number, limits: CallLimits): Promise<number> {
    const atMs = this.#deps.clock.nowMs()
    if (this.#measured === undefined || atMs >= this.#measured.atMs + LAG_TTL_MS) {
      const head = await this.#call('eth_blockNumber', [], limits)
      this.#measured = {
        atMs,
        blocks: head?.kind === 'result' ? number - Number(head.json.replaceAll('"', '')) : 0,
      }
    }
    return this.#measured.blocks
  }
}
