/**
 * Supplies missing state to traces (see traced-state.ts): queries a master's execution client and writes the
 * verified values to the base state. A waiting trace does not occupy a compute worker, and traces of the same
 * block share one witness.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { Clock } from '#io/clock.ts'
import type { AskClient, Keeper } from '#replica/rpc/state-fetch/keeper.ts'
import type { Need, Supplied, Supply } from '#replica/rpc/state-fetch/need.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'

const TIME_MAX_MS = replicaRpcLimits.traceStateFetchTimeoutMs.value
/** Rounds of proof requests per trace, after which it falls back to an execution client. */
export const FETCH_ROUNDS_MAX = 16
/** Traces that fetch missing state concurrently. */
export const CONCURRENT_FETCHES_MAX = 4
const NOTHING: Supplied = { kind: 'nothing' }

export interface SupplierParts {
  readonly ask: AskClient
  readonly keeper: Pick<Keeper, 'fetch' | 'keep'>
  readonly clock: Clock
}

/**
 * Creates a factory that returns one `StateSupplier` per trace. Each supplier has its own timeout and round
 * limit, and all share one concurrency limit.
 */
export function createSupplier(parts: SupplierParts): () => Supply {
  const meet = createMeeting(parts)
  const inTurn = createTurns()
  return () => {
    const untilMs = parts.clock.nowMs() + TIME_MAX_MS
    let rounds = 0
    return async (need, signal) => {
      if (need.kind === 'keys' && ++rounds > FETCH_ROUNDS_MAX) return undefined
      const isWanted = (): boolean => !signal.aborted && parts.clock.nowMs() <= untilMs
      // Always store proven state, so that the next attempt gets further.
      const supplied = await inTurn(async () =>
        need.kind === 'keep' || isWanted() ? meet(need, isWanted) : undefined,
      )
      return supplied && { ...supplied, of: need.of }
    }
  }
}

/** Creates a FIFO concurrency limiter. The compute queue bounds how many tasks can wait. */
function createTurns() {
  const waiting: (() => void)[] = []
  let tasks = 0
  return async <T>(task: () => Promise<T>): Promise<T> => {
    if (++tasks > CONCURRENT_FETCHES_MAX) await new Promise<void>((resolve) => waiting.push(resolve))
    try {
      return await task()
    } finally {
      tasks--
      waiting.shift()?.()
    }
  }
}

function createMeeting({ ask, keeper }: SupplierParts) {
  /** Each witness is cached from its request until the block's state is stored. */
  const witnesses = new Map<BlockHash, Promise<unknown>>()
  const witnessOf = async (block: BlockHash): Promise<Supplied> => {
    const asked = witnesses.get(block) ?? ask('debug_executionWitness', [block])
    witnesses.set(block, asked)
    if (witnesses.size > CONCURRENT_FETCHES_MAX) witnesses.delete(witnesses.keys().next().value as BlockHash)
    const json = await asked
    if (json !== undefined) return { kind: 'witness', json }
    witnesses.delete(block)
    const known = (await ask('eth_capabilities', [])) as
      | { readonly state?: { readonly oldestBlock?: unknown } }
      | undefined
    const oldestState = Number(known?.state?.oldestBlock)
    return Number.isSafeInteger(oldestState) ? { kind: 'noWitness', oldestState } : NOTHING
  }
  return async (need: Need, isWanted: () => boolean): Promise<Supplied | undefined> => {
    switch (need.kind) {
      case 'witness':
        return witnessOf(need.block)
      case 'keep':
        witnesses.delete(need.block)
        return keeper.keep(need.first, need.found) ? NOTHING : undefined
      case 'prestates': {
        const jsons: unknown[] = []
        for (const params of need.calls) if (isWanted()) jsons.push(await ask('debug_traceCall', params))
        return { kind: 'prestates', jsons }
      }
      case 'keys':
        return (await keeper.fetch(need.cold, isWanted)) ? NOTHING : undefined
    }
  }
}
