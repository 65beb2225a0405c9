/**
 * The fast path of `eth_call` (docs/internals/fast-calls.md). Native code decodes the request, runs it and encodes its
 * output. What depends only on the block, called the call's *site*, is set up once for all calls
 * (call-sites.ts).
 *
 * A call runs here for its first time slice, and nearly all calls end in it. In three cases the batch's
 * scheduler gets a handler that continues the call: if it needs more slices, if it has read a key that the
 * store lacks, or if it is a portable call that needs a check at the node. Any other call that does not end
 * here starts over on the *general path*, the ordinary handler of `eth_call`, because only that has geth's
 * error messages for invalid requests.
 */
import { createBufferPool } from '#base/lib/buffer-pool.ts'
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
import { missingState, reportingMisses, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { guardPrecompiles } from '#replica/rpc/view/unconfirmed-precompiles.ts'
import { type Answer, type CallPlan, planCall } from './call-plans.ts'
import { type CallSite, CallSites } from './call-sites.ts'

const DECLINED: JsonOutcome = { kind: 'declined' }
const POOLED_BYTES_MAX = 2 * 1024 * 1024

interface Deps {
  readonly methods: Methods
  readonly revisionOf: RevisionOf
  readonly clock: Clock
  readonly meter: Meter
}

/** The limits of a call's first slice. */
interface Slice {
  /**
   * Set if the run is a trial, which guesses the values on pages that are not in memory and counts them as
   * `misses` (call/trial.ts). If undefined, the call's reads wait for the disk.
   */
  readonly trials: Trials | undefined
  readonly sliceMs: number
  /** True if the call runs only to start its reads from disk, and its response is dropped. */
  readonly isLookAhead: boolean
}

/** Starts the calls of one RPC thread. */
export class FastCalls {
  readonly #deps: Deps
  readonly #sites: CallSites
  readonly #counter: Counter
  readonly #buffers = createBufferPool(POOLED_BYTES_MAX)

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
      // Ignore the error. The general path runs into it again, and converts it into the right response.
    }

    // Continue a run that has no outcome yet, because it was suspended. Discard a trial that has ended on
    // guessed values, so that it is repeated once its pages are in memory.
    if (run !== undefined && run.outcome === undefined) return this.#continuation(run, slice)
    if (trials?.misses) return trials
    if (run?.outcome === undefined) return undefined

    const answer = run.plan.answer(run.outcome, this.#buffers)
    if (answer === undefined)
      return needsHandler(run.plan, run.outcome) ? this.#continuation(run, slice) : undefined

    this.#count(slice)
    const addressee = { idText: call.text('id'), notification: false }

    // Only the plan of a portable call has `conclude`.
    if (run.plan.conclude !== undefined) return portable(addressee, new PortableResult(answer))
    return 'error' in answer ? failure(addressee, answer.error) : success(addressee, answer.result)
  }

  /** Plans a call and runs its first slice. Returns undefined if the call must take the general path. */
  #begin(call: ScannedCall, context: RpcContext, { sliceMs }: Slice): FastRun | undefined {
    const site = this.#sites.at(call.text('block'), context)
    const plan = site && planCall(call, site, context)
    if (site === undefined || plan === undefined) return undefined

    const { clock } = this.#deps
    const { storeView, offloadNow } = context
    const endsMs = clock.nowMs() + sliceMs

    // At each cancellation point, end a trial that has guessed too much, and move to a compute thread before
    // a long step that cannot be interrupted.
    const pace: Pace = (next) => {
      storeView.pageCache.limitGuessing()
      if (next === 'long') offloadNow?.()
    }
    const state = stateOfRun(site, context)
    return new FastRun(call, { site, plan }, { state, pace, isSliceOver: () => clock.nowMs() >= endsMs })
  }

  #count({ isLookAhead }: Slice): void {
    if (!isLookAhead) this.#counter.add(1)
  }

  /**
   * Returns a handler that finishes a run. It replaces the handler of `eth_call`, and falls back to it if
   * necessary.
   */
  #continuation(run: FastRun, slice: Slice): Handler {
    const count = (): void => this.#count(slice)
    const buffers = this.#buffers
    const general = this.#deps.methods.get('eth_call')?.handler as (
      ...given: Parameters<Handler>
    ) => Steps<Result>

    return function* (params, context): Steps<Result> {
      const { plan } = run
      const outcome = yield* run.finish(context)

      // Discard a trial that has run on guessed values, before its outcome is used.
      context.storeView.pageCache.endIfMissed()
      if (outcome.kind === 'missing') throw missingState(context)

      // Answer an ordinary call from its outcome. A portable call is instead finished by its plan's
      // `conclude`, which may ask the node to confirm it. Any other call starts over on the general path.
      const answer = plan.conclude === undefined ? plan.answer(outcome, buffers) : undefined
      if (answer !== undefined) {
        count()
        return toResult(answer)
      }

      if (plan.conclude === undefined || !isEvmOutcome(outcome)) return yield* general(params, context)

      const result = yield* plan.conclude(outcome, params, context)
      count()
      return result
    }
  }
}

/** One run of the EVM, whose first slice the constructor runs. */
class FastRun implements RunHost {
  readonly plan: CallPlan
  /** The memory that the run held after its first slice, if it was suspended. */
  readonly heldBytes: number | undefined
  /** The outcome of the first slice. Undefined if the run was suspended. */
  outcome: JsonOutcome | undefined

  state: StateView
  pace: Pace
  isSliceOver: RunHost['isSliceOver']

  readonly #site: CallSite
  readonly #steps: Steps<JsonOutcome>

  constructor(
    call: ScannedCall,
    { site, plan }: { readonly site: CallSite; readonly plan: CallPlan },
    { state, pace, isSliceOver }: Pick<FastRun, 'state' | 'pace' | 'isSliceOver'>,
  ) {
    this.plan = plan
    this.state = state
    this.pace = pace
    this.isSliceOver = isSliceOver
    this.#site = site

    this.#steps = callEvm().callJson(call.bytes(), plan, this)
    const first = this.#steps.next()
    if (first.done) this.outcome = first.value
    else this.heldBytes = first.value
  }

  /**
   * Continues the run with the state and the timeout of `context`, in which the scheduler runs the call in
   * time slices. It yields before doing any work, because the slice that the constructor has run counts as
   * the first.
   */
  *finish(context: RpcContext): Steps<JsonOutcome> {
    if (this.outcome !== undefined) return this.outcome

    try {
      const view = context.storeView.stateAt(this.#site.header.number)
      this.state = stateOfRun({ ...this.#site, view }, context)
      this.pace = evmPace(context)
      this.isSliceOver = context.isSliceOver

      yield this.heldBytes
      return yield* this.#steps
    } finally {
      this.#steps.return(DECLINED)
    }
  }
}

/** Returns the state that a run reads. It reports missing keys, and forwards the call at an unconfirmed precompile. */
function stateOfRun({ view: stored, header, rules }: CallSite, context: RpcContext): StateView {
  const view = reportingMisses(stored, context, header.number)
  return rules === undefined ? view : guardPrecompiles(context, { view, header, rules })
}

/**
 * Has native code locate the fields of an `eth_call` that JavaScript has parsed, because its batch has other
 * kinds of calls too. Returns undefined if the fast path cannot take it.
 */
export function scanAgain({ method, requestText }: Call): ScannedCall | undefined {
  return method === 'eth_call' ? scanCalls({ bytes: shortLivedUtf8(requestText) })[0] : undefined
}

/**
 * Returns true if a run that has ended without an answer can be finished by `#continuation`, instead of
 * starting over. That is so if it has read a key that the store lacks, or if it is a portable call that the
 * EVM has run.
 */
function needsHandler(plan: CallPlan, outcome: JsonOutcome): boolean {
  return outcome.kind === 'missing' || (plan.conclude !== undefined && isEvmOutcome(outcome))
}

function isEvmOutcome(
  outcome: JsonOutcome,
): outcome is Exclude<JsonOutcome, { kind: 'declined' | 'output' }> {
  return outcome.kind !== 'declined' && outcome.kind !== 'output'
}

/**
 * Returns the result of an answer.
 *
 * @throws RpcFailure if the answer is an error
 */
function toResult(answer: Answer): Result {
  if ('error' in answer) throw new RpcFailure(answer.error)
  return answer.result
}
