/** Says how a call on the fast path runs, and what its outcome means, with trusted rules and without. */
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

const GAS_MAX = BigInt(Number.MAX_SAFE_INTEGER)
const NO_OVERRIDES = new Map()
/** A shorter result is cheaper to allocate than to pool. */
const POOLED_LENGTH_MIN = 2_048

/** The result or the error of a call. */
export type Answer = PortableResult['outcome']

export interface CallPlan extends JsonCallLimits {
  /** Returns the answer, or undefined if the outcome does not settle it. */
  answer(outcome: JsonOutcome, buffers: BufferPool): Answer | undefined
  /**
   * Present for a portable call. Takes the steps that a run without an answer still needs, such as a sample.
   *
   * @throws ForwardRequired
   */
  conclude?(outcome: EvmOutcome, params: unknown, context: RpcContext): Steps<PortableResult>
}

/**
 * Plans a call. Returns undefined if it must take the general path.
 *
 * @throws RpcFailure or ForwardRequired, which the general path then throws too
 */
export function planCall(call: ScannedCall, site: CallSite, context: RpcContext): CallPlan | undefined {
  const { environments } = site
  if (environments === undefined) return planPortableCall(call, site, context)

  const isUncapped = context.settings.callGasMax === 0
  if (!isUncapped && context.gasMax > GAS_MAX) return undefined

  const environment = call.hasFees ? environments.priced : environments.free
  return { environment, gasMax: isUncapped ? Infinity : Number(context.gasMax), answer: answerWithRules }
}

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

function planPortableCall(call: ScannedCall, site: CallSite, context: RpcContext): CallPlan | undefined {
  if (context.evidence === undefined || context.evidence.isOff) return undefined
  const setting = settingFor(site, context)
  const { block, limits } = setting

  // Decode the call without its input, of which the guard's conditions need only the length.
  const { text, inputBytes } = call.withoutInput()
  const short = prepare(JSON.parse(text), block, site.view)
  const gasMax = gasCapOf(block, limits)
  if (short === undefined || gasMax > GAS_MAX) return undefined

  // The EVM's default sender is the zero address.
  if (short.request.call.from === undefined && block.origin.some((byte) => byte !== 0)) return undefined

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

      // The call has run under the earlier profile, even if the block has its own by now.
      return conclude(judged(whole, outcome), { ...settingFor({ header, view }, later), block })
    },
  }
}

/** Prepares a call without overrides, which reads no state. */
function prepare(json: object, block: GuardedBlock, view: StateView): PreparedCall | undefined {
  const prepared = prepareCall({ json, call: callObject(json, 0), state: NO_OVERRIDES }, block, view)
  return prepared === undefined || 'kind' in prepared ? undefined : prepared
}

function encodeOutput(output: Uint8Array, buffers: BufferPool): EncodedResult {
  const length = 2 * output.length + 4
  const isPooled = length >= POOLED_LENGTH_MIN
  const bytes = isPooled ? buffers.take(length) : shortLived(length)

  nativeCode()?.json?.writeHexString(output, bytes)
  return new EncodedResult(bytes, isPooled ? () => buffers.release(bytes) : undefined)
}
