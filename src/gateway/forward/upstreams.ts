/**
 * Nodes or providers outside the cluster, for the calls that neither a replica nor a master's client can answer. They
 * are asked in their order. An upstream must be of this chain. A call names its block by hash, or else the upstream
 * must have the served head on its chain before and after the call. Nothing proves such an answer, so it is marked.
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

/** After this long an upstream is asked again for its chain, and for methods that it did not know. */
const LEARNED_MS_MAX = 600_000
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
const QUESTION_MS_MAX = 3_000
const LOOK_MS = 250

/** These may be gone at the next call. */
const PASSING: readonly string[] = ['too many calls', 'no answer', 'lacks the served head']

/** Undefined if no upstream knows the answer, `away` if one that may know it could not be asked. */
export type AskUpstreams = (call: ToForward, limits: CallLimits) => Promise<Forwarded | 'away' | undefined>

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
      limits.asker.explain?.(`${upstream.endpoint.name}: ${typeof answer === 'string' ? answer : 'answered'}`)
      if (typeof answer !== 'string') return { ...answer, isUpstream: true }
      isAway ||= PASSING.includes(answer)
    }
    return isAway ? 'away' : undefined
  }
}

class Upstream {
  readonly endpoint: Endpoint
  readonly #parts: Parts
  /**
   * Counts only the gateway's own probe, which follows each failure. So a user's heavy calls cannot open it.
   */
  readonly #breaker = new Breaker()
  #learned: Learned | undefined

  constructor(endpoint: Endpoint, parts: Parts) {
    this.endpoint = endpoint
    this.#parts = parts
  }

  /** A text says why there is no answer. */
  async ask({ method, params, at }: ToForward, limits: CallLimits): Promise<Forwarded | string> {
    if (!this.endpoint.hasRoomFor(limits.asker)) return 'too many calls'
    const learned = await this.#learn(limits)
    if (learned === undefined) return 'no answer'
    if (!learned.isOurChain) return 'of another chain'
    if (learned.unknownMethods.has(method)) return 'lacks the method'
    if (!(await this.#has(at, limits))) return 'lacks the served head'
    const answer = await this.#call(method, params, limits)
    if (answer === undefined) return 'no answer'
    if (answer.isUnknown) learned.unknownMethods.add(method)
    if (answer.isUnknown) return 'lacks the method'
    // A pruned node says null too, so null does not show that an object is absent.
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
      log.error('an upstream is of another chain: correct --upstreams', { name: this.endpoint.name, chainId })
    return (this.#learned = { atMs: clock.nowMs(), isOurChain, unknownMethods: new Set() })
  }

  /** Waits a moment for an upstream that gets the newest block later than the cluster. */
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
