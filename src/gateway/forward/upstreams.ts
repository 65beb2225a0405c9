/**
 * Fallback to upstreams: nodes or providers outside the cluster, tried in the configured order for calls that
 * neither a replica nor a master's execution client can serve. An upstream must be on the same chain. Unless
 * a call identifies its block by hash, the served head must be canonical at the upstream both before and
 * after the call, or the finalized block if the call reads nothing newer. Upstream responses are unproven, and are
 * marked as such.
 */
import { toJsonInteger } from '#lib/json-integer.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { CircuitBreaker } from '#gateway/routing/circuit-breaker.ts'
import { routingLimits } from '#gateway/routing/limits.ts'
import type { Links } from '#gateway/routing/links.ts'
import { composeAccountInfo } from '#rpc/dialect/account-info.ts'
import { isMissingData } from '#rpc/dialect/client-errors.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import { methodOf } from '#rpc/method-table.ts'
import { historyOf, SKEW_BLOCKS } from './history-masters.ts'
import { type ForwardRequest, type ForwardResponse, toForwardResponse } from './master-request.ts'
import type { CallLimits, Endpoint } from './endpoint.ts'

/** How long an upstream's chain id and its list of unsupported methods are cached. */
const INFO_TTL_MS = 600_000
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
const FAILOVER_MS = routingLimits.upstreamTimeoutMs.value
const PROBE_TIMEOUT_MS = 3_000
const POLL_INTERVAL_MS = 250

/** Failure reasons that may no longer apply at the next call. */
const TRANSIENT_REASONS: readonly string[] = ['no response', 'lacks the served head']

/**
 * Tries each upstream. Resolves to undefined if none has the result, or to `unreachable` if one that may have
 * it could not be queried.
 */
export type QueryUpstreams = (
  call: ForwardRequest,
  limits: CallLimits,
) => Promise<ForwardResponse | 'unreachable' | undefined>

interface UpstreamInfo {
  readonly atMs: number
  readonly isOurChain: boolean
  readonly unknownMethods: Set<string>
}

interface Deps {
  readonly links: Pick<Links, 'identity'>
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: GatewayMetrics
}

export function createUpstreams(endpoints: readonly Endpoint[], deps: Deps): QueryUpstreams {
  const upstreams = endpoints.map((endpoint) => new Upstream(endpoint, deps))
  return async (call, limits) => {
    if (methodOf(call.method)?.forwarded !== true) return undefined
    let isUnreachable = false
    // The call waits for a busy upstream only if no other has a response.
    const isBusy = ({ endpoint }: Upstream): number => Number(!endpoint.hasCapacityFor(limits.caller))
    const ordered = upstreams.toSorted((a, b) => isBusy(a) - isBusy(b))
    for (const upstream of ordered) {
      const ownMs = upstream === ordered.at(-1) ? Infinity : deps.clock.nowMs() + FAILOVER_MS
      const response = await upstream.request(call, { ...limits, untilMs: Math.min(limits.untilMs, ownMs) })
      limits.caller.explain?.(
        `${upstream.endpoint.name}: ${typeof response === 'string' ? response : 'responded'}`,
      )
      if (typeof response !== 'string') return { ...response, isUpstream: true }
      isUnreachable ||= TRANSIENT_REASONS.includes(response)
    }
    return isUnreachable ? 'unreachable' : undefined
  }
}

/** Returns the block that must be canonical at an upstream. An archive node often lags a few blocks. */
function requiredBlockOf(call: ForwardRequest): ForwardRequest['at'] {
  const read = call.at && historyOf(call)
  if (read?.range === undefined) return call.at
  const { number, hash } = read.head.finalized
  return number > 0 && read.range.to <= number ? { number: quantityText(number), hash } : call.at
}

class Upstream {
  readonly endpoint: Endpoint
  readonly #deps: Deps
  /**
   * Counts only the gateway's own probe, which follows each failure, so that a caller's heavy calls cannot
   * open the breaker.
   */
  readonly #breaker = new CircuitBreaker()
  #info: UpstreamInfo | undefined
  #hasFailed = false

  constructor(endpoint: Endpoint, deps: Deps) {
    this.endpoint = endpoint
    this.#deps = deps
  }

  /** Sends a call to this upstream. Returns its response, or a string with the reason why there is none. */
  async request(call: ForwardRequest, limits: CallLimits): Promise<ForwardResponse | string> {
    const { method, params, reportHeadFrom: from } = call
    const at = requiredBlockOf(call)
    const info = await this.#probe(limits)
    if (info === undefined) return 'no response'
    if (!info.isOurChain) return 'wrong chain'
    if (info.unknownMethods.has(method)) return 'lacks the method'
    if (!(await this.#has(at, limits))) return 'lacks the served head'
    const response = await (method === 'eth_getAccountInfo'
      ? this.#accountInfo(params, limits)
      : this.#call(method, params, limits))
    if (response === undefined) return 'no response'
    if (response.errorKind === 'unsupported') {
      info.unknownMethods.add(method)
      return 'lacks the method'
    }
    // A pruned node returns null too, so null does not prove that an object is absent.
    const isAbsent =
      response.json === 'null' || (response.json === '"0x"' && method.includes('RawTransaction'))
    if (isMissingData(response.errorKind) || isAbsent) return 'lacks the data'
    if (!(await this.#has(at, limits))) return 'lacks the served head'
    if (from === undefined) return response
    return (await this.endpoint.withHead({ method, params, from }, response, limits)) ?? 'no response'
  }

  async #call(...call: Parameters<Endpoint['request']>): Promise<ForwardResponse | undefined> {
    const response = await this.endpoint.request(...call)
    if (response === undefined) this.#hasFailed = true
    return response
  }

  /** Few providers have the method, and they refuse it in many ways. */
  async #accountInfo(params: unknown, limits: CallLimits): Promise<ForwardResponse | undefined> {
    const composed = await composeAccountInfo(
      (method) => this.#call(method, params, limits),
      (response) => (response?.kind === 'result' ? JSON.parse(response.json) : undefined),
    )
    return 'failure' in composed ? composed.failure : toForwardResponse(composed)
  }

  async #probe(limits: CallLimits): Promise<UpstreamInfo | undefined> {
    const { clock, links, log, metrics } = this.#deps
    if (this.#info && !this.#hasFailed && clock.nowMs() - this.#info.atMs < INFO_TTL_MS) return this.#info
    if (!this.#breaker.admits(clock.nowMs())) return undefined
    const caller = { signal: new AbortController().signal, client: limits.caller.client }
    const request = (method: string, ...params: unknown[]) =>
      this.endpoint.request(method, params, { untilMs: clock.nowMs() + PROBE_TIMEOUT_MS, caller })
    // A proxy answers eth_chainId itself, even if the nodes behind it hang.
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
    return (this.#info = { atMs: clock.nowMs(), isOurChain, unknownMethods: new Set() })
  }

  /**
   * Checks that a block is canonical at the upstream. Waits briefly, because the upstream may receive the
   * newest block later than the cluster, unless it is far behind.
   */
  async #has(at: ForwardRequest['at'], limits: CallLimits): Promise<boolean> {
    if (at === undefined) return true
    const { clock } = this.#deps
    let isFarBehind: boolean | undefined
    for (const untilMs = clock.nowMs() + WAIT_MS; ; await clock.sleep(POLL_INTERVAL_MS)) {
      const block = await this.#call('eth_getBlockByNumber', [at.number, false], limits)
      if (block?.json !== 'null') return block?.kind === 'result' && JSON.parse(block.json)?.hash === at.hash
      if (clock.nowMs() >= untilMs) return false
      isFarBehind ??= await this.#isBelow(Number(at.number) - SKEW_BLOCKS, limits)
      if (isFarBehind) return false
    }
  }

  async #isBelow(number: number, limits: CallLimits): Promise<boolean> {
    const head = await this.#call('eth_blockNumber', [], limits)
    return head?.kind === 'result' && Number(head.json.replaceAll('"', '')) < number
  }
}
