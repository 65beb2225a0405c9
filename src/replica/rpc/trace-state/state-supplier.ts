/**
 * Supplies missing state to traces (see traced-state.ts): queries a master's node and writes the
 * verified values to the base state. A waiting trace does not occupy a compute worker, and traces of the same
 * block share one witness.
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
/** Rounds of requests for single keys per traced block or call, after which it falls back to a node. */
export const FETCH_ROUNDS_MAX = 16
/** The same for a call to which the node is no fallback, because it has failed to trace it or lacks the method. */
export const UNAIDED_ROUNDS_MAX = 256
/** Traces that fetch missing state concurrently. */
export const CONCURRENT_FETCHES_MAX = 4
/** Calls of one trace that are in flight to the node. */
const CALLS_IN_FLIGHT_MAX = 4
const FETCHES_MAX = replicaRpcLimits.stateFetchesMax.value
/** The budgets that all blocks of a trace_filter may use together. */
const SUBJECTS_MAX = 16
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
      // The node may be unable to take over a `trace_filter`, so each of its blocks gets the whole time.
      if (need.of !== subject && need.kind === 'responses') untilMs = deps.clock.nowMs() + TIME_MAX_MS
      if (need.of !== subject)
        fetchesMax = Math.min(account.fetches + FETCHES_MAX, SUBJECTS_MAX * FETCHES_MAX)
      if (need.of !== subject) [subject, rounds, responses] = [need.of, 0, new Map()]
      if (need.of === 'branch') roundsMax = UNAIDED_ROUNDS_MAX
      if ((need.kind === 'keys' || need.kind === 'responses') && ++rounds > roundsMax) return undefined
      if (account.fetches + fetchesFor(need) > fetchesMax) return undefined
      const isWanted = (): boolean =>
        !signal.aborted && !account.hasLostNode?.() && deps.clock.nowMs() <= untilMs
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
        // Always store proven state, so that the next attempt gets further.
        if (need.kind !== 'keep' && !isWanted()) return undefined
        if (need.kind !== 'keep' && need.kind !== 'responses' && deps.isDiskLow?.()) return undefined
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

/** Returns the least that a round costs. An account that turns out to be a contract takes another call. */
function fetchesFor(need: StateNeed): number {
  if (need.kind !== 'keys') return 'calls' in need ? need.calls.length : 0
  const { keys } = need.cold
  const slots = keys.filter(({ kind }) => kind === 'slot').length
  return new Set(keys.map(({ address }) => address)).size + Math.floor(slots / SLOTS_PER_FETCH)
}

interface Attempt {
  /** Makes no call once the trace has ended, or has used up its time or its budget. */
  readonly request: ExecutionClientRpc
  readonly responses: Map<string, unknown>
  readonly onUntraced: () => void
}

function createNeedHandler({ fetcher }: SupplierDeps) {
  /** Each witness is cached from its request until the block's state is stored. */
  const witnesses = new Map<BlockHash, Promise<unknown>>()
  const witnessOf = async (block: BlockHash, request: ExecutionClientRpc): Promise<SuppliedState> => {
    const pending = witnesses.get(block) ?? request('debug_executionWitness', [block])
    witnesses.set(block, pending)
    if (witnesses.size > CONCURRENT_FETCHES_MAX) witnesses.delete(witnesses.keys().next().value as BlockHash)
    const json = await pending
    if (json !== undefined) return { kind: 'witness', json }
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
        const onUnavailable = (): void => void (isUnavailable = true)
        const requestNext = async (): Promise<void> => {
          for (const call of calls)
            if (!isUnavailable)
              responses.set(
                callKey(call),
                await request(...call, { onUnavailable, traceFormat: need.traceFormat }),
              )
        }
        await Promise.all(Array.from({ length: CALLS_IN_FLIGHT_MAX }, requestNext))
        // The trace would take a missing response for pruned data, and fail with an error that nobody retries.
        return isUnavailable ? undefined : { kind: 'responses', responses }
      }
      case 'peer':
        return undefined // see state-fetch/peer-supplier.ts
      case 'keys':
        return (await fetcher.fetch(need.cold, request)) ? NOTHING : undefined
    }
  }
}
