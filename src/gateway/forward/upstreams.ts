/**
 * Fallback to upstreams: nodes or providers outside the cluster, tried in the configured order for calls that
 * neither a replica nor a master's execution client can serve. An upstream must be on the same chain. Unless
 * a call identifies its block by hash, the served head must be canonical at the upstream both before and
 * after the call. Upstream responses are unproven, and are marked as such.
 */
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { Breaker } from '#gateway/routing/breaker.ts'
import type { Links } from '#gateway/routing/links.ts'
import { methodOf } from '#rpc/method-table.ts'
import type { Forwarded, ToForward } from './ask-master.ts'
import type { CallLimits, Endpoint } from './endpoint.ts'

/** How long an upstream's chain id and its list of unsupported methods are cached. */
const LEARNED_MS_MAX = 600_000
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
const QUESTION_MS_MAX = 3_000
const LOOK_MS = 250

/** Failure reasons that may no longer apply at the next call. */
const PASSING: readonly string[] = ['too many calls', 'no response', 'lacks the served head']

/**
 * Tries each upstream. Resolves to undefined if none has the result, or to `unreachable` if one that may have
 * it could not be queried.
 */
export type AskUpstreams = (
  call: ToForward,
  limits: CallLimits,
) => Promise<Forwarded | 'unreachable' | undefined>

interface Learned {
  readonly atMs: number
  readonly isOurChain: boolean
  readonly unknownMethods: Set<string>
}

interface Parts {
  readonly links: Pick<Links, 'identity'>
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: GatewayMetrics
}

export function createUpstreams(endpoints: readonly Endpoint[], parts: Parts): AskUpstreams {
  const upstreams = endpoints.map((endpoint) => new Upstream(endpoint, parts))
  return async (call, limits) => {
    if (methodOf(call.method)?.forwarded !== true) return undefined
    let isAway = false
    for (const upstream of upstreams) {
      const answer = await upstream.ask(call, limits)
      limits.asker.explain?.(
        `${upstream.endpoint.name}: ${typeof answer === 'string' ? answer : 'responded'}`,
      )
      if (typeof answer !== 'string') return { ...answer, isUpstream: true }
      isAway ||= PASSING.includes(answer)
    }
    return isAway ? 'unreachable' : undefined
  }
}

class Upstream {
  readonly endpoint: Endpoint
  readonly #parts: Parts
  /**
   * Counts only the gateway's own probe, which follows each failure, so that a caller's heavy calls cannot
   * open the breaker.
   */
  readonly #breaker = new Breaker()
  #learned: Learned | undefined

  constructor(endpoint: Endpoint, parts: Parts) {
    this.endpoint = endpoint
    this.#parts = parts
  }

  /** Sends a call to this upstream. Returns its response, or a string with the reason why there is none. */
  async ask({ method, params, at }: ToForward, limits: CallLimits): Promise<Forwarded | string> {
    if (!this.endpoint.hasRoomFor(limits.asker)) return 'too many calls'
    const learned = await this.#learn(limits)
    if (learned === undefined) return 'no response'
    if (!learned.isOurChain) return 'wrong chain'
    if (learned.unknownMethods.has(method)) return 'lacks the method'
    if (!(await this.#has(at, limits))) return 'lacks the served head'
    const answer = await this.#call(method, params, limits)
    if (answer === undefined) return 'no response'
    if (answer.isUnknown) learned.unknownMethods.add(method)
    if (answer.isUnknown) return 'lacks the method'
    // A pruned node returns null too, so null does not prove that an object is absent.
    const isAbsent = answer.json === 'null' || (answer.json === '"0x"' && method.includes('RawTransaction'))
    if (answer.isElsewhere || isAbsent) return 'lacks the data'
    return (await this.#has(at, limits)) ? answer : 'lacks the served head'
  }

  async #call(...call: Parameters<Endpoint['ask']>): Promise<Forwarded | undefined> {
    const answer = await this.endpoint.ask(...call)
    if (answer === undefined) this.#learned = undefined
    return answer
  }

  async #learn(limits: CallLimits): Promise<Learned | undefined> {
    const { clock, links, log, metrics } = this.#parts
    if (this.#learned && clock.nowMs() - this.#learned.atMs < LEARNED_MS_MAX) return this.#learned
    if (!this.#breaker.admits(clock.nowMs())) return undefined
    const asker = { signal: new AbortController().signal, client: limits.asker.client }
    const said = await this.endpoint.ask('eth_chainId', [], {
      untilMs: clock.nowMs() + QUESTION_MS_MAX,
      asker,
    })
    if (said?.kind !== 'result') {
      if (this.#breaker.failed(clock.nowMs())) metrics.circuitBreakerTrips.add(1, { target: 'upstream' })
      return undefined
    }
    this.#breaker.succeeded()
    const chainId = Number(said.json.replaceAll('"', ''))
    const isOurChain = chainId === links.identity()?.chainId
    if (!isOurChain)
      log.error('upstream is on a different chain: check --upstreams', { name: this.endpoint.name, chainId })
    return (this.#learned = { atMs: clock.nowMs(), isOurChain, unknownMethods: new Set() })
  }

  /**
   * Checks that a block is canonical at the upstream. Waits briefly, because the upstream may receive the
   * newest block later than the cluster.
   */
  async #has(at: ToForward['at'], limits: CallLimits): Promise<boolean> {
    if (at === undefined) return true
    const { clock } = this.#parts
    for (const untilMs = clock.nowMs() + WAIT_MS; ; await clock.sleep(LOOK_MS)) {
      const block = await this.#call('eth_getBlockByNumber', [at.number, false], limits)
      if (block?.json === 'null' && clock.nowMs() < untilMs) continue
      return block?.kind === 'result' && JSON.parse(block.json)?.hash === at.hash
    }
  }
}
