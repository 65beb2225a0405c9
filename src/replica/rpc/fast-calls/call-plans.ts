/**
 * Plans an `eth_call` on the *fast path*, where native code decodes and runs it: chooses its EVM environment
 * and gas limit, and converts the EVM's outcome into a response. A call that cannot be planned takes the
 * *general path*, which is the method's ordinary handler.
 *
 * A call at a block without trusted rules runs as a portable call (docs/internals/portable-calls.md).
 */
import { assert } from '#base/lib/assert.ts'
import type { BufferPool } from '#base/lib/buffer-pool.ts'
import { shortLived } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import { toCallOutcome } from '#ethereum/evm/call/call.ts'
import { haltText } from '#ethereum/evm/error-text/halt-text.ts'
import { attemptOf, gasCapOf, judgeCall } from '#ethereum/evm/portable/guard.ts'
import type { GuardedBlock } from '#ethereum/evm/portable/guarded-block.ts'
import { type PreparedCall, prepareCall } from '#ethereum/evm/portable/request.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { EvmOutcome } from '#ethereum/revm/evm-values.ts'
import type { JsonCallLimits, JsonOutcome, ScannedCall } from '#ethereum/revm/json-call.ts'
import { nativeCode } from '#ethereum/revm/module.ts'
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { EncodedResult } from '#ethereum/rpc/server/response.ts'
import type { PortableResult } from '#replica/rpc/call/handler.ts'
import { revertError } from '#replica/rpc/methods/call-context.ts'
import { conclude, isConclusive, settingFor } from '#replica/rpc/methods/portable-call.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import type { CallSite } from './call-sites.ts'

/** The highest gas cap that the fast path supports, because it passes gas to native code as a number. */
const GAS_MAX = BigInt(Number.MAX_SAFE_INTEGER)
const NO_OVERRIDES = new Map()
/** The shortest result that gets a pooled buffer. A shorter one is cheaper to allocate. */
const POOLED_LENGTH_MIN = 2_048

/** The result or the error of a call. */
export type Answer = PortableResult['outcome']

export interface CallPlan extends JsonCallLimits {
  /** Returns the call's result or error, or undefined if the outcome alone does not decide it. */
  answer(outcome: JsonOutcome, buffers: BufferPool): Answer | undefined
  /**
   * Present for a portable call. Finishes a run for which `answer` returned undefined. For example, it has a
   * node confirm a behaviour that the run depended on, or repeat the call as a spot check.
   *
   * @throws ForwardRequired
   */
  conclude?(outcome: EvmOutcome, params: unknown, context: RpcContext): Steps<PortableResult>
}

/**
 * Plans a call at `site`, which has the header, state and EVM environments of its block. Returns undefined if
 * the call must take the general path.
 *
 * @throws RpcFailure or ForwardRequired, which the general path then throws too
 */
export function planCall(call: ScannedCall, site: CallSite, context: RpcContext): CallPlan | undefined {
  // A site has no environments if its block has no trusted rules.
  const { environments } = site
  if (environments === undefined) return planPortableCall(call, site, context)

  const isUncapped = context.settings.callGasMax === 0
  if (!isUncapped && context.gasMax > GAS_MAX) return undefined

  const environment = call.hasFees ? environments.priced : environments.free
  return { environment, gasMax: isUncapped ? Infinity : Number(context.gasMax), answer: answerWithRules }
}

/** The `answer` of a call at a block with trusted rules. */
function answerWithRules(this: CallPlan, outcome: JsonOutcome, buffers: BufferPool): Answer | undefined {
  switch (outcome.kind) {
    case 'output':
      return { result: encodeOutput(outcome.output, buffers) }
    case 'revert':
      return { error: revertError(outcome.output) }
    case 'halt':
      return { error: { code: CODE.server, message: haltText(outcome, false, this.environment.spec) } }
    default:
      return undefined
  }
}

/** Plans a call at a block without trusted rules. Returns undefined if it must take the general path. */
function planPortableCall(call: ScannedCall, site: CallSite, context: RpcContext): CallPlan | undefined {
  // `evidence` has what the nodes have confirmed for portable calls. It is off if those are disabled.
  if (context.evidence === undefined || context.evidence.isOff || context.evidence.isUnlisted)
    return undefined

  const setting = settingFor(site, context)
  const { block, limits } = setting

  // Decode the call without its calldata, because the checks for a portable call need only the calldata's
  // length.
  const { text, inputBytes } = call.withoutInput()
  const short = prepare(JSON.parse(text), block, site.view)
  const gasMax = gasCapOf(block, limits)
  if (short === undefined || gasMax > GAS_MAX) return undefined

  // Leave a call without a sender to the general path, unless the node's default sender is the zero address,
  // which the fast path would use.
  if (short.request.call.from === undefined && block.origin.some((byte) => byte !== 0)) return undefined

  /** Checks whether a run meets the conditions for serving it as a portable call. */
  const judged = (prepared: PreparedCall, outcome: EvmOutcome) => {
    const attempt = attemptOf(prepared, block, limits)
    const message = { to: prepared.call.to, gas: attempt.gas }
    return judgeCall(attempt, toCallOutcome(outcome, message, block.guarded), limits)
  }

  return {
    environment: block.guarded,
    gasMax: Number(gasMax),
    ignoresFees: true,
    answer(outcome, buffers) {
      if (outcome.kind !== 'success' && outcome.kind !== 'revert') return undefined

      // Answer at once only if the run is portable, depends only on behaviours that a node has confirmed, and
      // is not due for a spot check. Otherwise `conclude` takes over.
      const run = judged({ ...short, inputBytes: short.inputBytes + inputBytes }, outcome)
      if (run.kind !== 'ran' || !isConclusive(run, setting)) return undefined
      return outcome.kind === 'success'
        ? { result: encodeOutput(outcome.output, buffers) }
        : { error: revertError(outcome.output) }
    },
    conclude(outcome, params, later) {
      const { header } = site
      const view = later.storeView.stateAt(header.number)
      const whole = prepare((params as readonly [object])[0], block, view)
      assert(whole !== undefined, 'the input of a call does not decide whether it can be prepared')

      // Keep `block`, which has the call profile under which the call has run, even if a newer profile for
      // this block has arrived since.
      return conclude(judged(whole, outcome), { ...settingFor({ header, view }, later), block })
    },
  }
}

/**
 * Prepares a call for a portable run. Returns undefined if only the node can serve it. The call has no state
 * overrides, so preparing it reads no state.
 */
function prepare(json: object, block: GuardedBlock, view: StateView): PreparedCall | undefined {
  const prepared = prepareCall({ json, call: callObject(json, 0), state: NO_OVERRIDES }, block, view)
  return prepared === undefined || 'kind' in prepared ? undefined : prepared
}

/** Encodes a call's output as a JSON string. */
function encodeOutput(output: Uint8Array, buffers: BufferPool): EncodedResult {
  const length = 2 * output.length + 4 // two hex digits for each byte, `0x` and the quotes
  const isPooled = length >= POOLED_LENGTH_MIN
  const bytes = isPooled ? buffers.take(length) : shortLived(length)

  nativeCode()?.json?.writeHexString(output, bytes)
  return new EncodedResult(bytes, isPooled ? () => buffers.release(bytes) : undefined)
}
