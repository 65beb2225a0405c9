/**
 * Per-call metrics of a gateway: calls, latency and errors by method and by who answered, and the reason for each
 * forwarded call. Every call counts once, however many replicas and masters it was sent to.
 */
import type { Meter } from '#base/io/meter.ts'
import type { Caller } from '#cluster/link/requests.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { FORWARD_REASONS, type ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { isSend, type Method, methodOf, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { errorCodeIn } from '#ethereum/rpc/server/response-error.ts'
import { COARSE_LATENCY_BUCKETS } from '#base/telemetry/metrics/latency-buckets.ts'
import { type ReadKind, type ReadsSummary, RecentReads } from '#gateway/status/recent-reads.ts'
import type { Settled } from '#gateway/calls/calls.ts'
import { SOURCES } from '#gateway/calls/origin.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { NodeLoad } from '#gateway/status/node-load.ts'

/** The label for unknown methods and error codes, which bounds the number of series. */
const OTHER = 'other'
const METHOD_LABELS: ReadonlySet<string> = new Set([...Object.keys(METHODS), ...PASS_THROUGH.keys(), OTHER])
const CODE_LABELS: ReadonlySet<string> = new Set([...Object.values(CODE).map(String), OTHER])
/** A read that failed with one of these codes counts as not served. */
const UNSERVED: readonly unknown[] = [CODE.limit, CODE.timeout, CODE.internal]
/** A method is failing if this many of its calls in a row were not served, the last of them this recently. */
const FAILING = { calls: 3, withinMs: 15_000 }

/** The labels of one method, source and reason. Reusing the objects keeps the series lookup cheap. */
interface CallKind extends ReadKind {
  readonly isRead: boolean
  readonly costClass: Method['costClass']
  /** The labels of the counters and the histogram for all calls. */
  readonly labels: Pick<ReadKind, 'method' | 'source'>
  /** The labels of the counter of forwarded calls. Undefined if the call was not forwarded. */
  readonly forwardLabels: { readonly method: string; readonly reason: ForwardReason } | undefined
}

interface RecordedRequest extends Pick<Caller, 'usage'> {
  readonly startMs: number
  readonly endMs: number
  /** The number of calls in the request. */
  readonly count?: number
}

export class CallMetrics {
  readonly #metrics: ReturnType<typeof declareMetrics>
  readonly #kinds = new Map<string, CallKind[]>([...METHOD_LABELS].map((method) => [method, []]))
  readonly #reads = new RecentReads()
  readonly #load: NodeLoad
  /** The methods whose latest call was not served. */
  readonly #failures = new Map<string, { readonly calls: number; readonly atMs: number }>()

  constructor(meter: Meter, load = new NodeLoad()) {
    this.#load = load
    this.#metrics = declareMetrics(meter)
  }

  /** Records one call of a request that arrived at `startMs` and ended at `endMs`. */
  record(method: string, outcome: Settled, { startMs, endMs, usage, count = 1 }: RecordedRequest): void {
    const { calls, duration, errors, forwarded } = this.#metrics
    const kind = this.#kindOf(method, outcome)
    const tookMs = (outcome.atMs ?? endMs) - startMs
    calls.add(1, kind.labels)
    duration.observe(tookMs / 1_000, kind.labels)

    // Add the call to the estimate of the load that the node would have without Drover. The calls of a batch
    // share the time that their replica took.
    if (kind.source !== 'gateway')
      this.#load.add(kind.costClass, kind.source === 'replica' ? tookMs / count : 0)

    if (kind.forwardLabels !== undefined) {
      forwarded.add(1, kind.forwardLabels)
      if (usage !== undefined) usage.forwarded++
    }

    const code = outcome.json === undefined ? undefined : errorCodeIn(outcome.json)
    if (code !== undefined) {
      errors.add(1, { ...kind.labels, code: CODE_LABELS.has(String(code)) ? String(code) : OTHER })
      if (usage !== undefined) usage.errors++
    }

    // Update the recent reads and the failing methods, which the status reports.
    if (kind.isRead && (code === undefined || !UNSERVED.includes(code))) this.#reads.count(kind, endMs)
    const hasFailed = outcome.retryLater || code === CODE.timeout || code === CODE.internal
    if (hasFailed) this.#countFailure(kind.method, endMs)
    else if (this.#failures.size > 0) this.#failures.delete(kind.method)
  }

  #countFailure(method: string, atMs: number): void {
    this.#failures.set(method, { calls: (this.#failures.get(method)?.calls ?? 0) + 1, atMs })
  }

  /**
   * Lists the methods that keep failing. Failures are counted by method, because an overall error rate would
   * hide a wallet's few calls among the many reads.
   */
  failingMethods(nowMs: number): string[] {
    return [...this.#failures]
      .filter(([, { calls, atMs }]) => calls >= FAILING.calls && nowMs - atMs < FAILING.withinMs)
      .map(([method]) => method)
  }

  recentReads(nowMs: number): ReadsSummary {
    return this.#reads.summary(nowMs)
  }

  /**
   * Returns the labels for a call, and creates them if its method, source and reason have not occurred together
   * yet.
   */
  #kindOf(name: string, { origin }: Settled): CallKind {
    const source = origin?.source ?? 'gateway'
    const reason = origin?.reason
    const kinds = this.#kinds.get(name) ?? (this.#kinds.get(OTHER) as CallKind[])
    for (const kind of kinds) if (kind.source === source && kind.reason === reason) return kind

    const method = METHOD_LABELS.has(name) ? name : OTHER
    const kind = {
      method,
      source,
      reason,
      isRead: !isSend(method),
      costClass: methodOf(method)?.costClass ?? 'light',
      labels: { method, source },
      forwardLabels: reason && { method, reason },
    }
    kinds.push(kind)
    return kind
  }
}

function declareMetrics(meter: Meter) {
  const methods = [...METHOD_LABELS]
  return {
    calls: meter.counter(
      'drover_gateway_calls_total',
      'JSON-RPC calls, by method and by who answered. Each call of a batch counts.',
      { method: methods, source: SOURCES },
    ),
    duration: meter.histogram(
      'drover_gateway_call_duration_seconds',
      'Call latency, from the arrival of the request until the response to that call is ready.',
      COARSE_LATENCY_BUCKETS,
      { method: methods, source: SOURCES },
    ),
    errors: meter.counter(
      'drover_gateway_call_errors_total',
      'Failed JSON-RPC calls, by method, by who answered and by error code. Reverts have code 3.',
      { method: methods, source: SOURCES, code: [...CODE_LABELS] },
    ),
    forwarded: meter.counter(
      'drover_gateway_forwarded_calls_total',
      'Forwarded calls: those that needed a node or an upstream, by method and reason.',
      { method: methods, reason: Object.keys(FORWARD_REASONS) },
    ),
  }
}
