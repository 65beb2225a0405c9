/**
 * Serves calls and estimates at a block without trusted rules, and bounds the size of the traces of calls
 * there (docs/internals/portable-calls.md).
 *
 * Each call runs once under Ethereum's rules, with the block's call profile. A block without a profile of its
 * own *borrows* that of a recent ancestor. A *guard* refuses the run if it does something that the profile
 * does not cover, such as using an opcode that the node has not confirmed. The guard also lists the run's
 * *facts*: what it assumed beyond the profile, for example that a precompile behaves as on Ethereum.
 *
 * The result is served only if the node has confirmed all of these facts. It confirms one through a *check*,
 * a small call whose result must equal the replica's. Some served calls are also repeated at the node as
 * *samples*. A sample that differs at every node *refutes* such calls, which are then forwarded.
 */
import type { Confirmation } from '#ethereum/chain/call-profile.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { type CheckSite, confirmationsFor, factsOf, sameResultFact } from '#ethereum/evm/portable/checks.ts'
import { estimateGuarded } from '#ethereum/evm/portable/estimate.ts'
import {
  type GuardContext,
  type GuardedRun,
  type Refusal,
  REFUSALS,
  runGuarded,
} from '#ethereum/evm/portable/guard.ts'
import { BORROWED_BLOCKS, type GuardedBlock } from '#ethereum/evm/portable/guarded-block.ts'
import { type PortableRequest, prepareCall } from '#ethereum/evm/portable/request.ts'
import { isRefuted, sampleOf } from '#ethereum/evm/portable/samples.ts'
import { runWithinSize } from '#ethereum/evm/portable/trace-size.ts'
import type { MissingOutcome } from '#ethereum/evm/pre-check.ts'
import { toHex } from '#base/lib/bytes.ts'
import { complete, type Steps } from '#base/lib/steps.ts'
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import { stateOverrides } from '#ethereum/rpc/decode/overrides.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { FORWARD_REASONS, type ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { nodeLimits } from '#ethereum/rpc/node-load/limits.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { PortableResult } from '#replica/rpc/call/handler.ts'
import type { Evidence } from '#replica/rpc/portable/evidence.ts'
import { noRulesMessage } from '#replica/rpc/view/block-rules.ts'
import { ForwardRequired, missingState, type RpcContext, viewAt } from '#replica/rpc/view/rpc-context.ts'
import { evmPace, revertError } from './call-context.ts'

/** The number of recent blocks whose state every full node keeps. */
const RECENT_BLOCKS = 64
/**
 * The largest trace that is let through. It is a quarter of the node's limit, because a `muxTracer` may run
 * several tracers that each copy the same data.
 */
const TRACE_BYTES_MAX = nodeLimits.nodeTraceBytesMax.value / 4
/**
 * The forward reasons that may be due to a profile borrowed from an ancestor, and may not apply with the
 * block's own profile.
 */
const NEEDS_OWN_PROFILE: ReadonlySet<ForwardReason> = new Set(['call_opcode', 'call_gas', 'call_halt'])

/** The block of a call, with its state and the caller's overrides of its header. */
export interface PortableBlock {
  readonly view: StateView
  readonly header: Header
  /** As JSON, because the node may know fields that the decoder ignores. */
  readonly overrides?: unknown
}

/**
 * The block, the limits and the known profiles and facts (`evidence`) that all steps of one request share.
 */
interface Setting {
  readonly block: GuardedBlock
  readonly limits: GuardContext
  readonly evidence: Evidence
  readonly context: RpcContext
}

/**
 * Runs an `eth_call`.
 *
 * @throws ForwardRequired with the reason why the call is not portable
 */
export function* portableCall(
  request: PortableRequest,
  at: PortableBlock,
  context: RpcContext,
): Steps<PortableResult> {
  const setting = settingFor(at, context)
  const run = accept(yield* runGuarded(request, setting.block, setting.limits), setting)

  // Test the conditions first, so that most calls, which need no fact and are not sampled, create neither
  // generator.
  if (setting.evidence.hasRerun) yield* rerun(setting)
  if (factsOf(run).length > 0 || setting.evidence.refuted.size > 0)
    yield* requireFacts([run], setting, { needsResultOnly: true })
  if (wantsSample(setting)) yield* takeSample(run, setting)

  const { kind, output } = run.outcome
  return new PortableResult(kind === 'returned' ? { result: toHex(output) } : { error: revertError(output) })
}

/**
 * Runs an `eth_estimateGas`.
 *
 * @throws ForwardRequired with the reason why the call is not portable
 */
export function* portableEstimate(
  request: PortableRequest,
  at: PortableBlock,
  context: RpcContext,
): Steps<PortableResult> {
  const gas = yield* estimate(request, settingFor(at, context))
  return new PortableResult(typeof gas === 'bigint' ? { result: quantityText(gas) } : { error: gas })
}

/**
 * Returns the chain id and the gas limit for an `eth_fillTransaction`. If the call reverts, `gas` is its
 * error.
 *
 * @throws ForwardRequired with the reason why the call is not portable
 */
export function* portableFill(
  request: PortableRequest,
  at: PortableBlock,
  context: RpcContext,
): Steps<{ readonly chainId: bigint; readonly gas: bigint | RpcError }> {
  const setting = settingFor(at, context)
  const { block } = setting
  const { chainId } = block.environment
  if (request.call.gas === undefined) return { chainId, gas: yield* estimate(request, setting) }

  // The caller has set the gas, so nothing runs. Still forward the request if the node might build a
  // different transaction: if the profile does not confirm that it estimates gas as the replica does
  // (`hasEstimates`), or if the request has a field that only the node knows.
  accept(
    block.profile.hasEstimates ? (prepareCall(request, block, at.view) ?? REFUSALS.request) : REFUSALS.gas,
    setting,
  )
  return { chainId, gas: request.call.gas }
}

/**
 * Forwards the trace of some calls. If they are portable and their trace is small, the forward reason is
 * `call_trace`, which permits a master to send the trace to its node.
 *
 * @throws ForwardRequired always
 */
export function forwardTrace(
  requests: readonly PortableRequest[],
  at: PortableBlock,
  context: RpcContext,
): never {
  // The node computes the trace, so the profile of a chain that is not listed is good enough to bound its size.
  const setting = settingFor(at, { ...context, servesUnlisted: true })
  const outcome = runWithinSize(requests, setting.block, { ...setting.limits, bytesMax: TRACE_BYTES_MAX })
  const runs = accept(outcome, setting)

  complete(requireFacts(runs, setting, { needsResultOnly: false }))

  // The caller gets this error only if no node has the method.
  const message =
    'there are no trusted rules for this block, and no node offers this method. If the node has debug_traceCall, use that'
  throw new ForwardRequired({ reason: 'call_trace', error: { code: CODE.server, message } })
}

/** Returns the gas limit, or the error of a call that reverts. */
function* estimate(request: PortableRequest, setting: Setting): Steps<bigint | RpcError> {
  const { context } = setting

  // End the search for the gas limit at a trial that needed a page from disk, because further runs would only
  // miss the same pages.
  const afterRun = () => context.storeView.pageCache.endIfMissed()
  const run = accept(yield* estimateGuarded(request, setting.block, { ...setting.limits, afterRun }), setting)

  if (setting.evidence.hasRerun) yield* rerun(setting)
  yield* requireFacts([run], setting, { needsResultOnly: false })
  if (wantsSample(setting)) yield* takeSample(run, setting)
  return run.estimate ?? revertError(run.outcome.output)
}

/**
 * Finds the profile and the limits of the calls at a block.
 *
 * @throws ForwardRequired if it has no profile, or if portable calls are off or not enabled for it
 */
function settingFor({ view, header, overrides }: PortableBlock, context: RpcContext): Setting {
  const { evidence, settings, storeView, isSliceOver } = context
  if (evidence === undefined || evidence.isOff) throw withReason('no_rules', header)
  if (evidence.isUnlisted && !context.servesUnlisted) throw withReason('call_unlisted', header)
  if (evidence.isSuspended) throw withReason('call_refuted', header)
  if (overrides && Object.values(overrides).some((value) => value !== null))
    throw withReason('call_request', header)

  const block = evidence.blockAt(header, (number) => storeView.header(number))
  if (block === undefined) throw awaitProfile(header, evidence)

  // The profile has the node's gas cap. Pass Drover's own cap only if some node's is higher.
  const gasMax = settings.isGasCapLowered ? context.gasMax : undefined
  return { block, limits: { view, gasMax, pace: evmPace(context), isSliceOver }, evidence, context }
}

/** Returns the outcome if the guard has accepted the run, and otherwise forwards the call. */
function accept<Accepted extends object>(
  outcome: Accepted | Refusal | MissingOutcome,
  { block, evidence, context }: Setting,
): Accepted {
  // Discard a trial that needed a page from disk, because it has used guessed values.
  context.storeView.pageCache.endIfMissed()

  if ('kind' in outcome && outcome.kind === 'missing') throw missingState(context)
  if (!('reason' in outcome)) return outcome as Accepted

  if (block.isBorrowed && NEEDS_OWN_PROFILE.has(outcome.reason)) throw awaitProfile(block.header, evidence)
  throw withReason(outcome.reason, block.header)
}

/**
 * Forwards the call unless all facts of its runs are confirmed. Requests confirmation of facts that are
 * unknown or about to expire.
 *
 * @param options.needsResultOnly true if the caller gets only the runs' output. It then suffices that the
 * node has returned the same output for exactly this call.
 */
function* requireFacts(
  runs: readonly GuardedRun[],
  setting: Setting,
  options: { readonly needsResultOnly: boolean },
): Steps<void> {
  const { block, evidence, context } = setting
  const { profile, header } = block

  const { refuted } = evidence
  if (refuted.size > 0 && runs.some((run) => isRefuted(run, refuted)))
    throw withReason('call_refuted', header)

  const wanted = runs.flatMap(factsOf).filter((key) => evidence.stateOf(profile, key) !== 'confirmed')
  if (wanted.length === 0) return

  const states = wanted.map((key) => evidence.stateOf(profile, key))
  if (states.includes('failed')) throw withReason('call_unconfirmable', header)

  // Accept the runs if the node has already returned the same result for exactly this call.
  const hasSameResult = (run: GuardedRun) => evidence.stateOf(profile, sameResultFact(run)) === 'confirmed'
  if (options.needsResultOnly && runs.every(hasSameResult)) return

  // `subject` names this caller's request for this set of facts. The backoff and failed checks are recorded
  // under it, so that a caller whose checks confirm nothing does not affect other callers.
  const subject = `${context.callerKey} ${profile.fingerprint} ${wanted.length} ${wanted[0]} ${wanted.at(-1)}`
  const hasFailed = evidence.stateOf(profile, subject) === 'failed'
  if (hasFailed && states.includes('unknown')) throw withReason('call_unconfirmable', header)

  let lacksSite = false
  if (!hasFailed && evidence.isDue(subject))
    lacksSite = !(yield* requestFacts(runs, { subject, wanted: new Set(wanted), ...options }, setting))

  // Facts that are only expiring still hold, so the call can be served.
  if (!states.includes('unknown')) return
  if (lacksSite) throw awaitProfile(header, evidence)

  const progress = evidence.progressOf(subject)
  if (progress === 'uncheckable') throw withReason('call_unconfirmable', header)

  // The caller gets this error only if the node cannot serve the call either, as when it has pruned the
  // block.
  const error = retryError('call_unconfirmed')
  throw new ForwardRequired({ reason: 'call_unconfirmed', error, awaitsEvidence: progress === 'pending' })
}

/** Sends the checks for facts to the masters. Returns false if they cannot be built yet. */
function* requestFacts(
  runs: readonly GuardedRun[],
  request: {
    readonly subject: string
    readonly wanted: ReadonlySet<string>
    readonly needsResultOnly: boolean
  },
  setting: Setting,
): Steps<boolean> {
  const { evidence, context } = setting
  const { subject, wanted, needsResultOnly } = request
  const site = checkSiteOf(setting)
  // No check can be made until a recent block has its own profile.
  if (site === undefined) return false

  // If the facts of any run cannot be checked, `checks` becomes undefined.
  const options = { site, needsResultOnly, failureKey: subject }
  let checks: Confirmation[] | undefined = []
  for (const run of runs) {
    const own: Confirmation[] | undefined = yield* confirmationsFor(run, wanted, options)
    checks = checks && own && [...checks, ...own]
  }

  // Discard a trial that has used guessed values, before its checks are sent.
  context.storeView.pageCache.endIfMissed()
  evidence.confirm(subject, site.block, { checks, caller: context.callerKey })
  return true
}

/**
 * Chooses the block at which facts are checked. That is the call's own block if it is near the head and has
 * its own profile. Otherwise it is the newest block that has one, because the node may have pruned an older
 * block, provided that the two profiles have the same *fingerprint*, which identifies the node's EVM
 * behaviour. Failing that, it is the call's block after all, or undefined if that block has only a borrowed
 * profile.
 */
function checkSiteOf({ block, limits, evidence, context }: Setting): CheckSite | undefined {
  const { storeView } = context
  const { number: head } = context.head.head
  if (!block.isBorrowed && block.header.number > head - BORROWED_BLOCKS) return { block, context: limits }

  const newest = evidence.newestProbed(head, (number) => storeView.header(number))
  if (newest?.profile.fingerprint !== block.profile.fingerprint) {
    // Request the head's profile, which `blockAt` does as a side effect. Nothing else requests it if all
    // calls are at older blocks.
    const header = storeView.header(head)
    if (header !== undefined) evidence.blockAt(header, () => undefined)
    return block.isBorrowed ? undefined : { block, context: limits }
  }

  const view = viewAt(context, { kind: 'number', number: newest.header.number })
  return { block: newest, context: { ...limits, view } }
}

function wantsSample(setting: Setting): boolean {
  return setting.evidence.wantsSample(isRecent(setting))
}

/** Has the node repeat a served call, so that its result is compared with the replica's. */
function* takeSample(run: GuardedRun, setting: Setting): Steps<void> {
  const { block, limits, evidence, context } = setting
  const sampled = yield* sampleOf(run, limits)
  context.storeView.pageCache.endIfMissed()
  evidence.sample(block, sampled, { isRecent: isRecent(setting), caller: context.callerKey })
}

/** Runs a call with which the main thread examines or rechecks a difference, at the block of the caller's call. */
function* rerun(setting: Setting): Steps<void> {
  const { block, limits, evidence, context } = setting
  const wanted = isRecent(setting) && !block.isBorrowed ? evidence.takeRerun() : undefined
  if (wanted === undefined) return

  const { call: json, overrides: overridesJson, isEstimate } = wanted
  const request = {
    json,
    call: callObject(json, 0),
    overridesJson,
    state: stateOverrides(overridesJson ?? {}, 2),
  }
  const run = yield* (isEstimate ? estimateGuarded : runGuarded)(request, block, limits)
  const sampled = run.kind === 'ran' ? yield* sampleOf(run, limits) : undefined

  context.storeView.pageCache.endIfMissed()
  evidence.reran(wanted, block, sampled)
}

function isRecent({ block, context }: Setting): boolean {
  return block.header.number > context.head.head.number - RECENT_BLOCKS
}

/**
 * Returns the error that forwards a call whose block lacks its own profile. If the block may still get one
 * and a request for it is pending, the call waits for that first (`awaitsEvidence`).
 */
function awaitProfile(header: Header, evidence: Evidence): ForwardRequired {
  const reason = 'call_no_profile'
  if (!evidence.mayBeProbed(header.hash)) return withReason(reason, header)

  const awaitsEvidence = evidence.progressOf(header.hash) === 'pending'
  return new ForwardRequired({ reason, error: retryError('call_unconfirmed'), awaitsEvidence })
}

function withReason(reason: ForwardReason, { number }: Header): ForwardRequired {
  const message = noRulesMessage(number) + (reason === 'no_rules' ? '' : ` (${FORWARD_REASONS[reason]})`)
  return new ForwardRequired({ reason, error: { code: CODE.server, message } })
}
