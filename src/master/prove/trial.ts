/**
 * Runs trials. Here a *trial* means proving a block as a master without a local store would, and discarding
 * its frame. A profile only shows which methods a node serves, not whether their results add up to a block's
 * roots. Masters use trials to choose their start block, and `drover doctor` uses them to predict what a
 * master will do.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { silent } from '#base/io/logger.ts'
import { anySignal } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import type { EncodedFrame, ExecutorClient } from '#master/execute/messages.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { type RulesSubject, type RulesTracker, trackRules } from '#master/rules/chain-config.ts'
import { BlockProver } from './block-prover.ts'
import { isOutage, REFUSAL_TIMEOUT_MS } from './decide.ts'
import { droppedBlock, type Prover, type ProverName } from './prover.ts'
import { createProvers, type ProverDeps } from './provers.ts'
import { StateRetention } from './state-retention.ts'

/**
 * The attempts in one trial. It needs several, because a master first tries to execute the block. It turns to
 * the change sources only once the node has refused the state for that, such as a witness, for
 * `REFUSAL_TIMEOUT_MS`.
 */
const ATTEMPTS_MAX = 3

export interface TrialDeps
  extends Pick<
      ProverDeps,
      'heavy' | 'engine' | 'profile' | 'sharedPeer' | 'bestEffortCalls' | 'workers' | 'clock'
    >,
    Omit<RulesSubject, 'records'> {
  /**
   * The thread that verifies the blocks. A trial does not extend that thread's chain, so the chain need not
   * have been opened.
   */
  readonly executor: ExecutorClient
}

/**
 * The result of a trial. `failed` means that a master's head would stop at the block, and `unknown` that a
 * master would wait, or skip the block.
 */
export type TrialOutcome =
  | { readonly kind: 'proven'; readonly source: ProverName; readonly frame: EncodedFrame }
  | { readonly kind: 'failed' | 'unknown'; readonly reason: string }

/**
 * Returns a function that tries to prove a block of the node's chain. Trials share no record of failures, no trust in the
 * rules and no metrics with a master's own proofs.
 *
 * It throws the errors of ExecutionClient.request that mean that the node is unreachable, and the signal's reason.
 */
export function createTrials(
  client: ExecutionClient,
  { signal, ...deps }: TrialDeps & { readonly signal: AbortSignal },
): (block: BlockRef) => Promise<TrialOutcome> {
  const rules = trackRules(client, { ...deps, records: () => ({ own: undefined, others: [] }) }, silent)
  let refreshed: Promise<unknown> | undefined

  return async (block) => {
    refreshed ??= rules.refresh()
    await refreshed
    return tryBlock(client, block, { ...deps, rules, signal })
  }
}

/** Runs one trial with a new set of provers (the alternative ways to prove a block). */
async function tryBlock(
  client: ExecutionClient,
  block: BlockRef,
  { signal, ...deps }: TrialDeps & { readonly rules: RulesTracker; readonly signal: AbortSignal },
): Promise<TrialOutcome> {
  const done = new AbortController()
  /** Why a master would stop at the block, if the current attempt has found a reason. */
  let stop: string | undefined

  try {
    const prover = await createProver(client, deps, {
      onStop: (text) => (stop = text),
      signal: anySignal(signal, done.signal),
    })

    for (let attempt = 1; ; attempt++) {
      stop = undefined
      try {
        const fetched = await prover.fetch(block.hash)
        if (typeof fetched !== 'object') throw droppedBlock(block.number)

        const outcome = await prover.prove(fetched)
        if (outcome === 'gap')
          return { kind: 'unknown', reason: `the node has pruned the state below block ${block.number}` }
        if (outcome === 'rejected') return { kind: 'failed', reason: String(stop) }
        return { kind: 'proven', source: prover.source(undefined), frame: outcome }
      } catch (error) {
        if (!(error instanceof Fault) || isOutage(error)) throw error
        if (!isTransientClientError(error)) stop = error.message

        if (attempt === ATTEMPTS_MAX)
          return { kind: stop === undefined ? 'unknown' : 'failed', reason: stop ?? error.message }
        await deps.clock.sleep(REFUSAL_TIMEOUT_MS, signal)
      }
    }
  } finally {
    done.abort()
  }
}

/** Creates a block prover that has no local store, logs nothing, and marks each request to the executor as a trial. */
async function createProver(
  client: ExecutionClient,
  deps: TrialDeps & { readonly rules: RulesTracker },
  { onStop, signal }: { readonly onStop: (text: string | undefined) => void; readonly signal: AbortSignal },
): Promise<BlockProver> {
  const { heavy, engine, profile, sharedPeer, bestEffortCalls, workers, clock, rules } = deps

  const retention = new StateRetention(client, profile, clock)
  const isFarBehind = () => false
  const all = await createProvers(
    client,
    {
      profile,
      retention,
      store: undefined,
      isFarBehind,
      heavy,
      engine,
      bestEffortCalls,
      workers,
      ...(sharedPeer && { sharedPeer }),
      clock,
      log: silent,
    },
    signal,
  )
  const provers = () => all.filter((prover) => prover.isOffered?.() !== false) as [Prover, ...Prover[]]

  const request: ExecutorClient['request'] = (method, input) =>
    deps.executor.request(method, { ...(input as object), isTrial: true } as never)
  return new BlockProver(
    {
      profile,
      retention,
      store: undefined,
      isFarBehind,
      provers,
      workers,
      storeWaitMs: 0,
      rules: () => rules,
      wasCreatedTooEarly: async () => false,
    },
    {
      client,
      executor: { request, close() {} },
      clock,
      log: silent,
      metrics: createMasterMetrics(createMeterRegistry()),
      onStop: (report) => onStop(report?.text),
    },
  )
}
