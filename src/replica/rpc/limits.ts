/** Fixed limits of answering. The code reads them here, and `drover config show` lists them. */
import { CODE_CACHE_BYTES } from '#wasm/evm.ts'
import { RUN_MEMORY_BYTES } from '#wasm/evm-codec.ts'
import type { LimitTable } from '#lib/limit.ts'
import { filterLimits } from '#link/filter-records.ts'
import { portLimits } from '#link/limits.ts'
import { REMOVED_BLOCKS_MAX, REMOVED_SECONDS_MAX } from '#store/progress/removed-blocks.ts'
import { PASSED_HEADS_MAX } from '#link/codec/head.ts'

export const answeringLimits = {
  answerTimeMaxMs: {
    value: 3,
    unit: 'ms',
    what: 'time of one call in an answer thread',
    over: 'it is run again in a compute thread, at the same block',
  },
  pauseTimeMaxMs: {
    value: 20,
    unit: 'ms',
    what: 'one pause of that call, which may be a preemption and does not count',
    over: 'the rest of the pause counts',
  },
  historySeeksMax: {
    value: 512, // `finalized` of a 200 ms chain needs about 400
    unit: 'rows',
    what: 'history that an answer thread may have to search for one key of an old state',
    over: 'the call runs in a compute thread',
  },
  feeHistoryBlocksMax: {
    value: 32,
    unit: 'blocks',
    what: 'length of an eth_feeHistory in an answer thread',
    over: 'it is run in a compute thread, which keeps the fees',
  },
  heavyCallsMax: {
    value: 80,
    unit: 'calls',
    what: 'calls that wait for a compute thread; one client gets four fifths',
    over: 'a gateway asks another replica; others are refused with -32005, and 503 where nothing else was asked',
  },
  heavyWaitMaxMs: {
    value: 20_000, // a gateway gives 30 s to a request, and has some left to ask another replica
    unit: 'ms',
    what: 'time that a call waits for a compute thread',
    over: 'the same',
  },
  heavyCacheBytesMax: {
    value: 16_000_000, // the fees of 1,024 blocks take 5 MB
    unit: 'bytes',
    what: 'results about blocks that a compute thread keeps',
    over: 'those not asked for the longest are dropped',
  },
  heavyRunsMax: {
    value: 2,
    unit: 'attempts',
    what: 'runs of a call whose compute thread ends under it',
    over: 'refused with -32603',
  },
  heavyOverrunMaxMs: {
    value: 2_000, // a precompile is not interrupted
    unit: 'ms',
    what: 'time over --rpc-evm-timeout in which a compute thread must come back',
    over: 'the thread is ended and replaced',
  },
  coldAccountsMax: {
    value: 10_000,
    unit: 'accounts',
    what: 'accounts from before the feed that wait to be fetched into this replica',
    over: 'further ones are left to a later call',
  },
  coldFetchesMax: {
    value: 8,
    unit: 'requests',
    what: 'fetches of such accounts under way at once',
    over: 'the next ones wait',
  },
  coldTimeMaxMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time of one such fetch',
    over: 'it is left to a later call',
  },
  branchBlocksMax: {
    value: 64,
    unit: 'blocks',
    what: 'length of a branch that was reorganised away, up to a block that is asked for by its hash',
    over: 'the block is answered as unknown',
  },
  drainTimeMaxMs: {
    value: 10_000,
    unit: 'ms',
    what: 'time that a draining answer thread gives to what it was asked',
    over: 'the connection is closed; a gateway asks another replica',
  },
  threadRestartsMax: {
    value: 5,
    unit: 'attempts',
    what: 'answer threads that may fail within a minute, and are replaced',
    over: 'the process ends',
  },
  waitTimeMaxMs: {
    value: 500,
    unit: 'ms',
    what: 'time that a request waits for a block that is announced and not served yet',
    over: 'refused with -32005, and 503 where nothing else was asked',
  },
  bodyTimeFactorMax: {
    value: 2,
    unit: 'calls',
    what: 'time for all calls of a body, in times of --rpc-evm-timeout',
    over: 'the rest is refused with -32002',
  },
  turnTimeMaxMs: {
    value: 20,
    unit: 'ms',
    what: 'time that a body runs before others have their turn',
    over: 'it goes on after them',
  },
  firstTurnCharactersMax: {
    value: 256 * 1024,
    unit: 'characters',
    what: 'answers that a body makes before it needs a place among the long ones',
    over: 'it goes on when it has one',
  },
  longBodiesMax: {
    value: 2, // a light request waits for a turn of each
    unit: 'requests',
    what: 'bodies of more than one turn that go on side by side, those of gateways until their answers have left',
    over: 'further ones wait',
  },
  longBodiesWaitingMax: {
    value: 20, // each has had a first turn, and holds what it made in it
    unit: 'requests',
    what: 'bodies that wait to go on after their first turn; one client gets four fifths',
    over: 'refused with -32005 and 503',
  },
  crowdedBatchCallsMax: {
    value: 8,
    unit: 'calls',
    what: 'calls of a batch that has a first turn while long bodies go on',
    over: 'it waits for its place without one, or is refused at once with -32005 and 503',
  },
  snapshotTimeMaxMs: {
    value: 500, // an older one keeps its pages from being used again (the store's rule is a second, in which a turn and a call must fit)
    unit: 'ms',
    what: 'age of a snapshot of the store',
    over: 'the body is bound again at the same head',
  },
  sharedSnapshotTimeMaxMs: {
    value: 250, // and a body that takes it last may keep it for snapshotTimeMaxMs: together within the store's rule
    unit: 'ms',
    what: 'age up to which new bodies share a snapshot of the newest commit',
    over: 'they bind another',
  },
  bindingsMax: {
    value: 5,
    unit: 'attempts',
    what: 'times that a body begins anew because a reorganisation took its head away',
    over: 'refused with -32005',
  },
  responseCharactersMax: {
    value: 25_000_000, // geth's
    unit: 'characters',
    what: 'answers of one body together',
    over: 'the rest is refused with -32003',
  },
  logBlocksMax: {
    value: 10_000,
    unit: 'blocks',
    what: 'range of one eth_getLogs',
    over: 'refused with -32005, naming a range that will do',
  },
  logsMax: {
    value: 10_000,
    unit: 'logs',
    what: 'logs of one eth_getLogs over several blocks; one block is always answered',
    over: 'refused with -32005, naming a range that will do',
  },
  logsBytesMax: {
    value: 1024 * 1024 * 1024,
    unit: 'bytes',
    what: 'answer of one eth_getLogs over several blocks',
    over: 'refused with -32005, naming a range that will do',
  },
  traceBytesMax: {
    value: 56 * 1024 * 1024, // with the rest of its answer it is less than a connection may leave unread
    unit: 'bytes',
    what: 'memory of the trace of one transaction; in a batch, trace_block or trace_filter, of all traces of a call',
    over: 'refused with -32003',
  },
  traceStepsBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'struct logs or vmTrace of one transaction',
    over: 'refused with -32003',
  },
  traceUnspooledBytesMax: {
    value: 15 * 1024 * 1024,
    unit: 'bytes',
    what: 'finished text of a trace that is held in memory',
    over: 'it goes into a file in the folder `spool`',
  },
  spoolBytesMax: {
    value: 1024 * 1024 * 1024,
    unit: 'bytes',
    what: 'one such file: all traces of one answer',
    over: 'refused with -32003',
  },
  spoolsBytesMax: {
    value: 4 * 1024 * 1024 * 1024,
    unit: 'bytes',
    what: 'all such files together',
    over: 'a further long trace is refused with -32005',
  },
  clientSpoolsBytesMax: {
    value: 2 * 1024 * 1024 * 1024,
    unit: 'bytes',
    what: 'all such files of one client',
    over: 'its next long trace is refused with -32005',
  },
  spoolFreeBytesMin: {
    value: 1024 * 1024 * 1024,
    unit: 'bytes',
    what: 'room on the disk that these files leave free',
    over: 'a long trace is refused with -32005',
  },
  spoolTimeMaxMs: {
    value: 600_000,
    unit: 'ms',
    what: 'time in which a client must read such a file',
    over: 'the next long trace drops the file, and its answer breaks off',
  },
  coldTraceTimeMaxMs: {
    value: 10_000,
    unit: 'ms',
    what: 'time in which a trace may ask for state from before the feed',
    over: "a master's client is asked for the trace; if it has none, refused with -32005. Fetched state stays",
  },
  coldTraceRoundsMax: {
    value: 16,
    unit: 'attempts',
    what: 'times that a trace asks for proofs of missing keys',
    over: 'the same',
  },
  coldTraceKeysMax: {
    value: 4_096,
    unit: 'values',
    what: "keys of a client's prestate tracer that are fetched for one trace",
    over: 'further keys are fetched one by one',
  },
  coldTraceCallsMax: {
    value: 32,
    unit: 'calls',
    what: "calls of one trace_callMany that go to a client's prestate tracer",
    over: 'the same',
  },
  coldTracesMax: {
    value: 4,
    unit: 'calls',
    what: 'traces whose state is fetched at once',
    over: 'the next ones wait',
  },
  traceFilterBlocksMax: {
    value: 100,
    unit: 'blocks',
    what: 'range of one trace_filter',
    over: 'refused with -32602',
  },
  traceTimeMaxMs: {
    value: 5_000, // geth's
    unit: 'ms',
    what: 'time to trace one transaction, where the call names none; --rpc-evm-timeout limits the whole call',
    over: 'refused with -32000, `execution timeout`',
  },
  resultPageBytesMax: {
    value: 256 * 1024,
    unit: 'bytes',
    what: 'part of a long result that is made at once, and at most one log more',
    over: 'the next part is made when the client has taken this one',
  },
  deltaKeysMax: {
    value: 200_000,
    unit: 'values',
    what: 'accounts and slots of one drover_getBlockDelta',
    over: 'the call is refused with -32000',
  },
  rangeSlotsMax: {
    value: 1_024,
    unit: 'values',
    what: 'slots in one page of drover_getStorageRange',
    over: 'a higher limit is refused with -32602',
  },
  rangeKeysMax: {
    value: 16_384,
    unit: 'values',
    what: 'keys that such a page reads, with those that only other blocks have',
    over: 'the page is shorter, and names the next key',
  },
  logPageBytesMax: {
    value: 4 * 1024 * 1024,
    unit: 'bytes',
    what: 'one page of drover_getLogs, and at most one log more',
    over: 'the next page has the rest',
  },
  removedTimeMaxMs: {
    value: REMOVED_SECONDS_MAX * 1_000,
    unit: 'ms',
    what: 'age up to which a block that was reorganised away is kept, by the timestamps of blocks',
    over: 'it is dropped, and a cursor in it is refused with -32000',
  },
  removedBlocksMax: {
    value: REMOVED_BLOCKS_MAX,
    unit: 'blocks',
    what: 'number of such blocks',
    over: 'the same, for the oldest',
  },
  callMemoryBytesMax: {
    value: Number(RUN_MEMORY_BYTES),
    unit: 'bytes',
    what: 'memory of one call in the EVM',
    over: 'the call runs out of gas',
  },
  codeCacheBytesMax: {
    value: CODE_CACHE_BYTES,
    unit: 'bytes',
    what: 'analysed bytecode kept by a thread',
    over: 'all of it is dropped',
  },
  linkPassedHeadsMax: {
    value: PASSED_HEADS_MAX,
    unit: 'blocks',
    what: 'heads that one status names beside the newest, because they were decided since the status before',
    over: 'the oldest are left out',
  },
  keptFiltersBytesMax: {
    value: 32 * 1024 * 1024,
    unit: 'bytes',
    what: 'records of polled filters that one answer thread keeps for gateways; one client gets four fifths',
    over: 'a gateway asks another replica to keep them; without one a new filter is refused with -32005',
  },
  ...filterLimits,
  ...portLimits,
} as const satisfies LimitTable
