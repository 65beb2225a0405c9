/** Serves `eth_call` at a block without trusted rules, if the node has confirmed all that the call depends on. */
import type { Header } from '#ethereum/chain/header/header.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { checksFor, factsOf, runGuarded, sampleOf } from '#ethereum/evm/portable/guard.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import type { CallObject } from '#ethereum/rpc/decode/call-object.ts'
import { revertMessage } from '#ethereum/rpc/encode/revert.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { FORWARD_REASONS, type ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { PortableResult } from '#replica/rpc/call/handler.ts'
import { noRulesMessage } from '#replica/rpc/view/block-rules.ts'
import { ForwardRequired, missingState, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { evmPace } from './call-context.ts'

/** Full nodes keep the state of at least so many blocks. */
const RECENT_BLOCKS = 64

/**
 * Runs a call under the guard (docs/internals/portable-calls.md). One that lacks a fact is forwarded, and the fact is
 * checked in the background.
 *
 * @param request.json the call object as the caller has written it
 * @throws ForwardRequired with the condition that has failed
 */
export function* portableCall(
  request: { readonly json: object; readonly call: CallObject; readonly hasOverrides: boolean },
  { view, header }: { readonly view: StateView; readonly header: Header },
  context: RpcContext,
): Steps<PortableResult> {
  const { evidence, settings, storeView, isSliceOver, callerKey } = context
  if (evidence === undefined || evidence.isOff) throw withReason('no_rules', header)
  if (request.hasOverrides) throw withReason('call_request', header)
  const block = evidence.blockAt(header)
  if (block === undefined) throw withReason('call_no_profile', header)
  const gasMax = settings.isGasCapLowered ? context.gasMax : undefined
  const limits = { view, gasMax, pace: evmPace(context), isSliceOver }
  const { pageCache } = storeView
  const run = yield* runGuarded(request, block, limits)
  // A guessed account has no code, and the guard stops at the first call to one. Without it, a run finds them all.
  if ('reason' in run && pageCache.hasMissed)
    yield* runGuarded(request, { ...block, guarded: block.environment }, limits)
  pageCache.endIfMissed() // a run on guessed values is no evidence
  if ('reason' in run) throw withReason(run.reason, header)
  if (run.kind === 'missing') throw missingState(context)
  const unknown = evidence.unknown(block.profile, factsOf(run))
  if (unknown.some((fact) => evidence.isRefuted(fact))) throw withReason('call_refuted', header)
  if (unknown.length > 0) {
    // One caller's calls that confirm nothing must not delay the same facts for others.
    const key = `${callerKey} ${block.profile.fingerprint} ${unknown.length} ${unknown[0]} ${unknown.at(-1)}`
    if (evidence.isDue(key))
      try {
        const checks = yield* checksFor(run, new Set(unknown), { block, context: limits })
        pageCache.endIfMissed()
        evidence.check(block, checks, callerKey)
      } finally {
        if (!pageCache.hasMissed) evidence.backOff(key) // a discarded run is repeated at once
      }
    throw withReason('call_unconfirmed', header)
  }
  if (evidence.takesSample(header.number > context.head.head.number - RECENT_BLOCKS))
    evidence.check(block, [sampleOf(run, block)], callerKey)
  const { kind, output } = run.outcome
  const data = toHex(output)
  return new PortableResult(
    kind === 'returned' ? data : { code: CODE.reverted, message: revertMessage(output), data },
  )
}

function withReason(reason: ForwardReason, { number }: Header): ForwardRequired {
  const message = noRulesMessage(number) + (reason === 'no_rules' ? '' : ` (${FORWARD_REASONS[reason]})`)
  return new ForwardRequired({ reason, error: { code: CODE.server, message } })
}
