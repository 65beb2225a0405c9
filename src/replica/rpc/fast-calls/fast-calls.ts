/**
 * The fast path of `eth_call` (docs/internals/fast-calls.md). Native code decodes the request, runs it and encodes its
 * output, and what depends only on the block is decided once (call-sites.ts).
 *
 * A call runs here for its first time slice, and nearly all end in it. For one that is suspended, or that still needs a
 * check at the node, the scheduler gets a handler that continues it. Any other takes the general path from its start,
 * which alone has geth's messages for invalid requests, and which reports missing keys.
 */
import { shortLivedUtf8 } from '#base/lib/bytes.ts'
import type { Pace } from '#base/lib/pace.ts'
import type { Steps } from '#base/lib/steps.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Counter, Meter } from '#base/io/meter.ts'
import type { Trials } from '#base/io/storage/page-cache.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { callEvm, type RunHost } from '#ethereum/revm/evm.ts'
import { type JsonOutcome, type ScannedCall, scanCalls } from '#ethereum/revm/json-call.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { type Handler, type Methods, PortableResult, type Result } from '#replica/rpc/call/handler.ts'
import { type CallResponse, failure, portable, success } from '#replica/rpc/call/run-call.ts'
import { evmPace } from '#replica/rpc/methods/call-context.ts'
import type { RevisionOf } from '#replica/rpc/view/revision.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { type Answer, type CallPlan, planCall } from './call-plans.ts'
import { type CallSite, CallSites } from './call-sites.ts'

const DECLINED: JsonOutcome = { kind: 'declined' }

interface Deps {
  readonly methods: Methods
  readonly revisionOf: RevisionOf
  readonly clock: Clock
  readonly meter: Meter
}

/** The limits of a call's first slice. */
interface Slice {
  /** Without these, its reads block. */
  readonly trials: Trials | undefined
  readonly sliceMs: number
}

/** Starts the calls of one RPC thread. */
export class FastCalls {
  readonly #deps: Deps
  readonly #sites: CallSites
  readonly #counter: Counter

  constructor(deps: Deps) {
    this.#deps = deps
    this.#sites = new CallSites(deps.revisionOf)
    this.#counter = deps.meter.counter(
      'drover_replica_fast_calls_total',
      'Calls on the fast path: the `eth_call` requests that native code has decoded and run to their response.',
    )
  }

  /**
   * Runs a call's first slice.
   *
   * @returns its response; its trials, if it must be repeated once their pages have arrived; a handler, which the caller
   *   must start at once; or undefined if the call must take the general path
   */
  start(call: ScannedCall, context: RpcContext, slice: Slice): CallResponse | Trials | Handler | undefined {
    const { trials } = slice
    let run: FastRun | undefined
    try {
      run = context.storeView.pageCache.run(trials, () => this.#begin(call, context, slice))
    } catch {
      // The general path meets the same error, and knows what to do about it.
    }

    if (run !== undefined && run.outcome === undefined) return this.#continuation(run)
    if (trials?.misses) return trials
    if (run?.outcome === undefined) return undefined

    const answer = run.plan.answer(run.outcome)
    if (answer === undefined) return needsConclusion(run) ? this.#continuation(run) : undefined

    this.#counter.add(1)
    const addressee = { idText: call.text('id'), notification: false }
    if (run.plan.conclude !== undefined) return portable(addressee, new PortableResult(answer))
    return 'error' in answer ? failure(addressee, answer.error) : success(addressee, answer.result)
  }

  #begin(call: ScannedCall, context: RpcContext, { sliceMs }: Slice): FastRun | undefined {
    const site = this.#sites.at(call.text('block'), context)
    const plan = site && planCall(call, site, context)
    if (site === undefined || plan === undefined) return undefined

    const { clock } = this.#deps
    const { storeView, offloadNow } = context
    const endsMs = clock.nowMs() + sliceMs
    const pace: Pace = (next) => {
      storeView.pageCache.limitGuessing()
      if (next === 'long') offloadNow?.()
    }
    return new FastRun(call, { site, plan }, { pace, isSliceOver: () => clock.nowMs() >= endsMs })
  }

  /** Returns the handler that takes a run to its end, in place of that of `eth_call`. */
  #continuation(run: FastRun): Handler {
    const counter = this.#counter
    const general = this.#deps.methods.get('eth_call')?.handler as (
      ...given: Parameters<Handler>
    ) => Steps<Result>

    return function* (params, context): Steps<Result> {
      const { plan } = run
      const outcome = yield* run.finish(context)
      context.storeView.pageCache.endIfMissed()

      const answer = plan.conclude === undefined ? plan.answer(outcome) : undefined
      if (answer !== undefined) {
        counter.add(1)
        return toResult(answer)
      }
      if (plan.conclude === undefined || !isEvmOutcome(outcome)) return yield* general(params, context)

      const result = yield* plan.conclude(outcome, params, context)
      counter.add(1)
      return result
    }
  }
}

/** One run of the EVM, whose first slice the constructor runs. */
class FastRun implements RunHost {
  readonly plan: CallPlan
  /** The memory that it held after its first slice, if it was suspended. */
  readonly heldBytes: number | undefined
  /** Undefined while it is suspended. */
  outcome: JsonOutcome | undefined
  state: StateView
  pace: Pace
  isSliceOver: RunHost['isSliceOver']
  readonly #blockNumber: number
  readonly #steps: Steps<JsonOutcome>

  constructor(
    call: ScannedCall,
    { site, plan }: { readonly site: CallSite; readonly plan: CallPlan },
    { pace, isSliceOver }: Pick<RunHost, 'pace' | 'isSliceOver'>,
  ) {
    this.plan = plan
    this.state = site.view
    this.pace = pace
    this.isSliceOver = isSliceOver
    this.#blockNumber = site.header.number

    this.#steps = callEvm().callJson(call.bytes(), plan, this)
    const first = this.#steps.next()
    if (first.done) this.outcome = first.value
    else this.heldBytes = first.value
  }

  /** Continues the run with the view and the limits of a sliced call. Its first slice counts as that call's. */
  *finish(context: RpcContext): Steps<JsonOutcome> {
    if (this.outcome !== undefined) return this.outcome
    try {
      this.state = context.storeView.stateAt(this.#blockNumber)
      this.pace = evmPace(context)
      this.isSliceOver = context.isSliceOver

      yield this.heldBytes
      return yield* this.#steps
    } finally {
      this.#steps.return(DECLINED)
    }
  }
}

/** Scans an `eth_call` that was parsed together with other requests. Returns undefined if the fast path cannot take it. */
export function scanAgain({ method, requestText }: Call): ScannedCall | undefined {
  return method === 'eth_call' ? scanCalls({ bytes: shortLivedUtf8(requestText) })[0] : undefined
}

/** Returns true if a portable call has ended without an answer, and need not run again. */
function needsConclusion({ plan, outcome }: FastRun): boolean {
  return plan.conclude !== undefined && outcome !== undefined && isEvmOutcome(outcome)
}

/** Returns false if the run was declined, or has missed a key. Only the general path reports that. */
function isEvmOutcome(
  outcome: JsonOutcome,
): outcome is Exclude<JsonOutcome, { kind: 'declined' | 'output' | 'missing' }> {
  return outcome.kind !== 'declined' && outcome.kind !== 'output' && outcome.kind !== 'missing'
}

/** @throws RpcFailure if the answer is an error */
function toResult(answer: Answer): Result {
  if ('error' in answer) throw new RpcFailure(answer.error)
  return answer.result
}
