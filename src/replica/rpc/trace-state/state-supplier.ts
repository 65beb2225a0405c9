/**
 * Supplies missing state to traces (see traced-state.ts): queries a master's node and writes the verified
 * values to the base state. A waiting trace does not occupy a compute worker, and traces of the same block
 * share one witness.
 *
 * A trace works in *rounds*: it runs until it lacks something, states that as a `StateNeed`, and runs again
 * once the need is supplied. Each need is for a *subject*, such as one block of the trace. A subject has a
 * *budget* of calls to the node, which are counted as *fetches*.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'
import type { ExecutionClientRpc, StateFetcher } from '#replica/rpc/state-fetch/state-fetcher.ts'
import {
  callKey,
  type FetchAccount,
  type StateNeed,
  type Subject,
  type SuppliedState,
  type StateSupplier,
} from '#replica/rpc/state-fetch/state-need.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'

const TIME_MAX_MS = replicaRpcLimits.traceStateFetchTimeoutMs.value
/**
 * The most rounds for one subject that request single keys or responses. After that, the whole trace is
 * forwarded to a node.
 */
export const FETCH_ROUNDS_MAX = 16
/**
 * The limit of rounds for a call that cannot be forwarded to the node instead, because the node has failed to
 * trace it or lacks the method.
 */
export const UNAIDED_ROUNDS_MAX = 256
/** Traces that fetch missing state concurrently. */
export const CONCURRENT_FETCHES_MAX = 4
/** Calls of one trace that are in flight to the node. */
const CALLS_IN_FLIGHT_MAX = 4
const FETCHES_MAX = replicaRpcLimits.stateFetchesMax.value
/** All blocks of a trace_filter together may use this many times the budget of one block. */
const SUBJECTS_MAX = 16
/** A proof counts as one more fetch for each this many slots. */
const SLOTS_PER_FETCH = 16
const NOTHING: SuppliedState = { kind: 'nothing' }

export interface SupplierDeps {
  readonly request: ExecutionClientRpc
  readonly fetcher: Pick<StateFetcher, 'fetch' | 'store'>
  /** Reports whether the disk is too low to store fetched state. */
  readonly isDiskLow?: () => boolean
  readonly clock: Clock
}

/**
 * Creates a factory that returns one `StateSupplier` per trace. Each supplier has its own timeout, round limit
 * and budget, and all share one concurrency limit. A round that the budget cannot cover is not begun.
 */
export function createStateSupplierFactory(deps: SupplierDeps): (account: FetchAccount) => StateSupplier {
  const handleNeed = createNeedHandler(deps)
  const fetches = new Semaphore(CONCURRENT_FETCHES_MAX) // the compute queue bounds how many wait

  return (account) => {
    let fetchesMax = 0
    let untilMs = deps.clock.nowMs() + TIME_MAX_MS
    let rounds = 0
    let roundsMax = FETCH_ROUNDS_MAX
    let subject: Subject | undefined
    let responses = new Map<string, unknown>()

    return async (need, signal) => {
      // Reset the limits for each new subject, such as the next block of a `trace_filter`. If the block is
      // traced from the node's responses, restart the timeout too. Giving up would forward the whole filter,
      // which the node may be unable to serve.
      if (need.of !== subject) {
        if (need.kind === 'responses') untilMs = deps.clock.nowMs() + TIME_MAX_MS
        fetchesMax = Math.min(account.fetches + FETCHES_MAX, SUBJECTS_MAX * FETCHES_MAX)
        subject = need.of
        rounds = 0
        responses = new Map()
      }

      // The subject `branch` is a reorged branch that a drover_getLogs cursor names. Nodes lack that method, so
      // the call cannot be forwarded, and gets more rounds.
      if (need.of === 'branch') roundsMax = UNAIDED_ROUNDS_MAX

      // Give up if this round would exceed the limit of rounds, or the budget.
      if (need.kind === 'keys' || need.kind === 'responses') {
        rounds++
        if (rounds > roundsMax) return undefined
      }
      if (account.fetches + fetchesFor(need) > fetchesMax) return undefined

      /** Returns false once the trace is cancelled or has timed out, or a node has left a heavy call unanswered. */
      const isWanted = (): boolean =>
        !signal.aborted && !account.hasLostNode?.() && deps.clock.nowMs() <= untilMs

      /** Calls the node, and charges the call to the trace's account. */
      const request: ExecutionClientRpc = async (method, params, options) => {
        if (!isWanted() || account.fetches >= fetchesMax) return options?.onUnavailable?.()
        const slots = method === 'eth_getProof' ? (params[1] as readonly unknown[]).length : 0
        const units = 1 + Math.floor(slots / SLOTS_PER_FETCH)
        account.fetches += units
        account.onFetch?.(units)
        return deps.request(method, params, { ...options, ...account })
      }

      await fetches.acquire({ caller: account.callerKey })
      try {
        // Give up if the trace has ended, or if the disk is low and the need leads to writes, as all but
        // `responses` do. A `keep` need has state that is proven already. Store that in any case, so that the
        // next attempt gets further.
        if (need.kind !== 'keep') {
          if (!isWanted()) return undefined
          if (need.kind !== 'responses' && deps.isDiskLow?.()) return undefined
        }

        const supplied = await handleNeed(need, {
          request,
          responses,
          onUntraced: () => (roundsMax = UNAIDED_ROUNDS_MAX),
        })

        if (supplied === undefined || account.hasLostNode?.()) return undefined
        return { ...supplied, of: need.of, ...(need.progress && { progress: need.progress }) }
      } finally {
        fetches.release()
      }
    }
  }
}

/**
 * Returns the lowest number of fetches that a round can cost. An account that turns out to be a contract
 * takes one more.
 */
function fetchesFor(need: StateNeed): number {
  if (need.kind !== 'keys') return 'calls' in need ? need.calls.length : 0

  const { keys } = need.cold
  const slots = keys.filter(({ kind }) => kind === 'slot').length
  return new Set(keys.map(({ address }) => address)).size + Math.floor(slots / SLOTS_PER_FETCH)
}

/** What the handler of a need gets from the trace's supplier. */
interface Attempt {
  /** Calls the node, unless the trace has ended or has used up its time or its budget. */
  readonly request: ExecutionClientRpc
  readonly responses: Map<string, unknown>
  /** Called if the node fails to trace a call, so that forwarding that call to the node would fail too. */
  readonly onUntraced: () => void
}

/** Creates the function that fetches or stores what one `StateNeed` names. It resolves to undefined if that fails. */
function createNeedHandler({ fetcher }: SupplierDeps) {
  /** Each witness is cached from its request until the block's state is stored. */
  const witnesses = new Map<BlockHash, Promise<unknown>>()
  const witnessOf = async (block: BlockHash, request: ExecutionClientRpc): Promise<SuppliedState> => {
    const pending = witnesses.get(block) ?? request('debug_executionWitness', [block])
    witnesses.set(block, pending)
    if (witnesses.size > CONCURRENT_FETCHES_MAX) witnesses.delete(witnesses.keys().next().value as BlockHash)

    const json = await pending
    if (json !== undefined) return { kind: 'witness', json }

    // Find out the node's oldest state, so that the trace can report whether the block is too old for a
    // witness.
    witnesses.delete(block)
    const known = (await request('eth_capabilities', [])) as
      | { readonly state?: { readonly oldestBlock?: unknown } }
      | undefined
    const oldestState = Number(known?.state?.oldestBlock)
    return Number.isSafeInteger(oldestState) ? { kind: 'noWitness', oldestState } : NOTHING
  }

  return async (
    need: StateNeed,
    { request, responses, onUntraced }: Attempt,
  ): Promise<SuppliedState | undefined> => {
    switch (need.kind) {
      case 'witness':
        return witnessOf(need.block, request)
      case 'keep':
        witnesses.delete(need.block)
        return fetcher.store(need.first, need.found) ? NOTHING : undefined
      case 'prestates': {
        const jsons: unknown[] = []
        for (const params of need.calls) {
          const json = await request('debug_traceCall', params)
          if (json === undefined) onUntraced()
          // If the node has pruned the block, the same call at its head reads mostly the same keys.
          jsons.push(json ?? (await request('debug_traceCall', params.with(1, 'latest'))))
        }
        return { kind: 'prestates', jsons }
      }
      case 'responses': {
        const calls = need.calls.values()
        let isUnavailable = false
        const onUnavailable = (): void => {
          isUnavailable = true
        }

        // The concurrent loops share one iterator, so each call is made once.
        const requestNext = async (): Promise<void> => {
          for (const call of calls)
            if (!isUnavailable)
              responses.set(
                callKey(call),
                await request(...call, { onUnavailable, traceFormat: need.traceFormat }),
              )
        }

        await Promise.all(Array.from({ length: CALLS_IN_FLIGHT_MAX }, requestNext))
        // Supply nothing if the node was unavailable, because the trace would take a missing response for
        // pruned data, and fail with an error that callers do not retry.
        return isUnavailable ? undefined : { kind: 'responses', responses }
      }
      case 'peer':
        return undefined // see state-fetch/peer-supplier.ts
      case 'keys':
        return (await fetcher.fetch(need.cold, request)) ? NOTHING : undefined
    }
  }
}
