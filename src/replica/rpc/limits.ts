/** Limits of a replica's JSON-RPC handling. Those that an operator chooses are options. */
import { RUN_MEMORY_BYTES } from '#ethereum/revm/evm-codec.ts'
import type { LimitTable } from '#base/lib/limit.ts'
import { filterLimits } from '#cluster/link/filter-records.ts'
import { linkServerLimits } from '#cluster/link/limits.ts'
import { REMOVED_BLOCKS_MAX, REMOVED_SECONDS_MAX } from '#store/progress/removed-blocks.ts'
import { spoolLimits } from '#base/io/storage/spools.ts'

export const replicaRpcLimits = {
  computeQueueBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'calls queued for a compute thread, each counted as at least 16 KiB; one caller may use 80 %',
    over: 'a further one waits outside the queue, and a gateway tries other replicas meanwhile',
  },
  suspendedBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'calls that an RPC thread runs in time slices, each counted as at least 2 MiB; one caller may use 80 %',
    over: 'a further one runs on a compute thread. The last 4 MiB are kept for calls that are usually light',
  },
  pausedScanBytesMax: {
    value: 32 * 1024 * 1024,
    unit: 'bytes',
    what: 'logs that an RPC thread has found for searches that a compute thread continues; one caller may use 80 %',
    over: 'a further search runs on a compute thread from its start',
  },
  waitingBatchBytesMax: {
    value: 32 * 1024 * 1024,
    unit: 'bytes',
    what: 'results that the waiting batches of an RPC thread hold',
    over: 'a further batch waits before it starts',
  },
  sideChainBlocksMax: {
    value: 64,
    unit: 'blocks',
    what: 'length of a non-canonical branch up to a block whose state is requested by hash',
    over: 'the call is forwarded',
  },
  threadRestartsMax: {
    value: 5,
    unit: 'attempts',
    what: 'RPC threads that may be replaced in a row, each failing within 30 s of the last restart',
    over: 'the replica stops',
  },
  longBatchesMax: {
    value: 2, // a light request waits for one time slice of each
    unit: 'requests',
    what: 'batches that an RPC thread runs at once after their first time slice',
    over: 'a further one waits',
  },
  heavyBatchesMax: {
    value: 32, // each holds its results until its last call has run
    unit: 'requests',
    what: 'batches of an RPC thread that have calls on compute threads; one caller may use 80 %',
    over: 'a further one waits',
  },
  bufferedResponseBytesMax: {
    value: 60 * 1024 * 1024, // less than a link buffers
    unit: 'bytes',
    what: 'size of a batch response, including the call that exceeds --batch-response-max-size',
    over: 'a gateway repeats that call alone and streams its response',
  },
  traceBytesMax: {
    value: 56 * 1024 * 1024, // with the rest of its response, less than a connection may leave unread
    unit: 'bytes',
    what: 'memory that a tracer may take without a check, and size of a trace or simulation in a batch',
    over: 'the tracer grows while memory is free (see --max-memory). A gateway repeats the call of a batch alone',
  },
  ...spoolLimits,
  fetchedStateBytesMax: {
    value: 2 * 1024 * 1024 * 1024,
    unit: 'bytes',
    what: 'size of the state that a replica has fetched on demand',
    over: 'random entries are evicted, and fetched again when a call needs them',
  },
  fetchedResponseBytesMax: {
    value: 192 * 1024 * 1024, // it is copied into a compute thread's heap
    unit: 'bytes',
    what: 'size of a witness or of the prestates that a replica fetches for a trace; a third of it for other responses',
    over: 'the replica fetches the state in another way, or the call is forwarded',
  },
  traceStateFetchTimeoutMs: {
    value: 10_000,
    unit: 'ms',
    what: 'time that a call or trace may spend fetching state that is not local yet, or each block from before the feed',
    over: 'it is sent to a complete replica or a node, or else rejected with -32005; fetched state is kept',
  },
  stateFetchesMax: {
    value: 256,
    unit: 'calls',
    what: 'calls to the node that fetch state for one call, where 16 slots count as one more; in trace_filter, for each block, and 16 times as many in all',
    over: 'the call is forwarded once instead',
  },
  requestFetchTimeMaxMs: {
    value: 400,
    unit: 'ms',
    what: "time that an on-demand replica spends on the missing keys of a gateway's request, for all calls of a batch together",
    over: 'the gateway sends the calls that still miss keys to a complete replica, or else to a node',
  },
  peerFetchRoundsMax: {
    value: 64,
    unit: 'requests',
    what: 'requests to a complete replica, of up to 2,048 keys each, for one call; in trace_filter, for each block',
    over: 'a gateway sends the call to a complete replica; fetched state is kept',
  },
  peerFetchBytesMax: {
    value: 32 * 1024 * 1024,
    unit: 'bytes',
    what: 'state and code that one call fetches from complete replicas',
    over: 'a gateway sends the call to a complete replica; fetched state is kept',
  },
  deltaKeysMax: {
    value: 200_000,
    unit: 'values',
    what: 'accounts and slots in one drover_getBlockDelta, or in one event of state changes after filtering',
    over: 'the event is rejected with -32000; the delta runs on a compute thread, and is rejected if that lacks the memory',
  },
  statePageKeysMax: {
    value: 20_000,
    unit: 'values',
    what: 'accounts and slots in one page of drover_getStateChanges, unless it has only one event',
    over: 'the next page has the rest',
  },
  rangeSlotsMax: {
    value: 1_024,
    unit: 'values',
    what: 'slots in one page of drover_getStorageRange',
    over: 'a higher limit is rejected with -32602',
  },
  logPageBytesMax: {
    value: 4 * 1024 * 1024,
    unit: 'bytes',
    what: 'size of one page of drover_getLogs, plus at most one log',
    over: 'the next page has the rest',
  },
  removedBlockTtlMs: {
    value: REMOVED_SECONDS_MAX * 1_000,
    unit: 'ms',
    what: 'age, by block timestamps, up to which a block removed by a reorg is kept',
    over: 'it is dropped, and a cursor into it is rejected with -32000',
  },
  removedBlocksMax: {
    value: REMOVED_BLOCKS_MAX,
    unit: 'blocks',
    what: 'kept blocks that were removed by reorgs',
    over: 'the oldest is dropped, and a cursor into it is rejected with -32000',
  },
  callMemoryBytesMax: {
    value: Number(RUN_MEMORY_BYTES),
    unit: 'bytes',
    what: "EVM memory of a caller's own call",
    over: 'the call runs out of gas',
  },
  ...filterLimits,
  ...linkServerLimits,
} as const satisfies LimitTable

/**
 * The most calls that a batch may have to start at once on a busy RPC thread. A thread is busy while
 * `longBatchesMax` batches are past their first time slice. A larger batch then waits for one of them to end.
 */
export const CONTENDED_BATCH_CALLS_MAX = 8
/**
 * The age at which a request's view of the store, an LMDB read transaction, is replaced. The store allows one
 * second, because an old transaction keeps LMDB from reusing pages.
 */
export const VIEW_MS_MAX = 500
/**
 * A caller is charged one unit of its rate limit for this much time spent in runs of its calls that were
 * discarded and repeated, because they needed a page from disk or a key that the store lacked.
 */
export const DISCARDED_MS_PER_UNIT = 10
/**
 * How long a call that can be suspended, such as `eth_call`, runs on an RPC thread before it yields to the
 * event loop.
 */
export const SLICE_MS = 1
