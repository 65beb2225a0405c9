/**
 * The routing requirements of a request *body*, which is a single call or a batch, derived from its method
 * names: which part of the chain a replica must store, whether the work is light or heavy, and whether it
 * suits a replica without the full state.
 */
import { type NeededPart, unionOf } from '#ethereum/chain/part.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'
import { hasTrait, type MethodInfo, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'

export interface Requirements {
  /** The `state`, the `index` of transactions, receipts and logs, `all` for both, or only the `headers`. */
  readonly part: NeededPart
  /** In a `light` body, each call touches at most one block or account. */
  readonly lane: 'light' | 'heavy'
  /** Set if a replica without the full state and old blocks serves it well. Otherwise complete replicas come first. */
  readonly suitsOnDemand?: boolean
  /**
   * Set if a replica without the full state gets it only while no complete replica is available, however busy
   * those are.
   */
  readonly needsComplete?: boolean
  /** Set if a replica's trace cache may serve it. All gateways then prefer the same replica. */
  readonly usesTraceCache?: boolean
  /** Set for the trace of an old block. Those are spread over all replicas, without a preference for any. */
  readonly isBackfill?: boolean
}

/**
 * The methods that a replica does not hand back to the gateway for forwarding if it lacks the blocks. It asks
 * a node itself, and treats those blocks as final. These methods therefore go to a complete replica if there
 * is one.
 */
const ASKS_NODE = /^(trace_|drover_getLogs$)/

/** The methods that trace mined transactions, whose results a replica may cache. */
const TRACES_MINED = /^(debug_trace(Transaction|BlockBy)|trace_(?!call))/

/** How far into a body the gateway looks for a hint about its first call. */
const HINT_BYTES_MAX = 512
const BLOCK_NUMBER = /(?:"params": ?\[|"fromBlock": ?)"(0x[\da-f]{1,13})"/i

/** The requirements of the gateway's internal reads of blocks, receipts and logs. */
export const BLOCK_READS: Requirements = { part: 'index', lane: 'heavy', needsComplete: true }

/** Returns the requirements of a call, judging only by its method. */
export function requirementsOf(method: string): Requirements {
  const info = methodOf(method)
  const lane = info?.costClass === 'light' ? 'light' : 'heavy'
  const part = partReadBy(method)
  const usesTraceCache = TRACES_MINED.test(method)

  if (ASKS_NODE.test(method)) return { part, lane, usesTraceCache, needsComplete: true }
  return { part, lane, usesTraceCache, suitsOnDemand: info !== undefined && suitsOnDemand(info) }
}

/**
 * Returns true if a replica without the full state serves a method well.
 *
 * That holds for EVM calls, because many read the same keys (cold-call-table.ts finds those that do not), and
 * for reads of one block, because most are of a recent one. It does not hold for a read of one account,
 * because the replica would fetch that account from a complete replica, at almost the cost of the read
 * itself. Nor does it hold for logs, fees and lookups by hash, which need older blocks.
 */
function suitsOnDemand({ calls, costClass, data, traits }: MethodInfo): boolean {
  if (calls !== undefined) return !traits.includes('needsTrie')
  const readsOneBlock = costClass === 'light' && data !== 'state' && data !== 'all'
  return readsOneBlock && !traits.includes('lookup') && !traits.includes('readsHead')
}

/**
 * Returns true if a body starts with a call for a block that is too old for replicas to cache its trace, as
 * when an indexer reads the history.
 */
export function tracesOldBlock(body: Uint8Array, headNumber: number): boolean {
  return Number(BLOCK_NUMBER.exec(startOf(body))?.[1]) <= headNumber - rpcLimits.cachedTraceBlocksMax.value
}

function startOf(body: Uint8Array): string {
  return String.fromCharCode(...body.subarray(0, HINT_BYTES_MAX))
}

/**
 * Returns the part that a replica must store to validate a call and find its block on the served chain. A
 * trace reads both the state and the index, but a node can serve it once its block or transaction has been
 * found.
 */
export function partToCheck({
  method,
  params,
}: {
  readonly method: string
  readonly params?: unknown
}): NeededPart {
  const part = partReadBy(method, params)
  if (part !== 'all') return part
  return hasTrait(method, 'byTransaction') ? 'index' : 'headers'
}

/** Returns the requirements of a body that contains both calls. */
export function mergeRequirements(a: Requirements, b: Requirements): Requirements {
  if (a === b) return a

  const lane = a.lane === 'heavy' ? a.lane : b.lane
  return {
    part: unionOf(a.part, b.part),
    lane,
    suitsOnDemand: a.suitsOnDemand === true && b.suitsOnDemand === true,
    needsComplete: a.needsComplete === true || b.needsComplete === true,
    usesTraceCache: a.usesTraceCache === true || b.usesTraceCache === true,
  }
}
