/** Fixed limits of applying. The code reads them here, and `drover config show` lists them. */
import { MOVE_BLOCKS_MAX, MOVES_KEPT_MAX } from '#chain/block/head-move.ts'
import type { LimitTable } from '#lib/limit.ts'
import { SECTION_BYTES_MAX } from '#feed/codec/section.ts'

export const applyingLimits = {
  headMovesMax: {
    value: MOVES_KEPT_MAX,
    unit: 'moves',
    what: 'newest moves of the head, kept for gateways that connect',
    over: 'the oldest is dropped; a gateway reads the blocks of that change by range',
  },
  headMoveBlocksMax: {
    value: MOVE_BLOCKS_MAX,
    unit: 'blocks',
    what: 'blocks in one move of the head',
    over: 'the move has no blocks, and a gateway reads them by range',
  },
  readerRestartsMax: {
    value: 6,
    unit: 'attempts',
    what: 'restarts of the reader threads while catching up, if they run for less than 30 s each time',
    over: 'the applier continues without reader threads',
  },
  commitBlocksMax: {
    value: 64,
    unit: 'blocks',
    what: 'blocks of one transaction while catching up',
    over: 'a further transaction',
  },
  gatheredRowsMax: {
    value: 4_000, // a mainnet block; lmdb's time to load freed pages grows with their square (decision 19)
    unit: 'rows',
    what: 'rows of successive heads that are collected for one transaction, and at most one move of the head more',
    over: 'a further transaction',
  },
  commitRowsMax: {
    value: 30_000, // LMDB's list of dirty pages is bounded
    unit: 'rows',
    what: 'rows of one transaction',
    over: 'a further transaction; a larger reorganisation takes several, and nothing is served in between',
  },
  catchUpBlocks: {
    value: 1_024,
    unit: 'blocks',
    what: 'final blocks in one batch while catching up, and at most one move of the head more',
    over: 'a further batch',
  },
  catchUpBlocksMin: {
    value: 256,
    unit: 'blocks',
    what: 'distance to the head from which a store catches up in batches',
    over: 'blocks are applied in batches; below it, one by one',
  },
  catchUpBatchBytesMax: {
    value: 192_000_000,
    unit: 'bytes',
    what: 'changes of the state in one batch while catching up, and at most one block more',
    over: 'a further batch',
  },
  catchUpAheadBytesMax: {
    value: 256_000_000,
    unit: 'bytes',
    what: 'data from the reader threads that waits for the applier, and at most one message of each thread more',
    over: 'they wait',
  },
  catchUpBatchBytesMin: {
    value: 32_000_000, // a batch of few blocks writes nearly as many pages as one of many
    unit: 'bytes',
    what: 'size of a batch that is allowed with any amount of free memory; reading ahead may use half of it',
    over: 'both depend on the free memory',
  },
  catchUpMemoryPercent: {
    value: 30,
    unit: 'percent',
    what: 'share of the free memory for the batch (two thirds) and for reading ahead, if that is less than their limits',
    over: 'smaller batches, less reading ahead, and only one reader thread',
  },
  catchUpReadBytesMax: {
    value: 8_000_000,
    unit: 'bytes',
    what: 'one read of the feed while catching up, and at most one record more',
    over: 'a further piece',
  },
  unwrittenBytesMax: {
    value: 8_000_000,
    unit: 'bytes',
    what: 'records that changed no head and are not stored yet',
    over: 'it is written',
  },
  unwrittenRecordsMax: {
    value: 1_000,
    unit: 'records',
    what: 'the number of these records',
    over: 'it is written',
  },
  indexedRowsMax: {
    value: 10_000,
    unit: 'entries',
    what: 'entries of the index of logs written in one transaction, and at most one block more',
    over: 'a further transaction',
  },
  joinedPostingsMax: {
    value: 24_000, // more than twice the new entries of a transaction, because each entry moves twice
    unit: 'entries',
    what: 'entries of the index of logs regrouped in one transaction, rounded up to whole rows',
    over: 'the next transaction continues',
  },
  tidyAfterSwitchMs: {
    value: 100,
    unit: 'ms',
    what: 'pause after a new head before the index of logs and the old history are updated',
    over: 'they are updated in small steps',
  },
  mergeRestMs: {
    value: 1_000,
    unit: 'ms',
    what: 'time after a new head in which only that block’s share of the waiting blocks is merged',
    over: 'the rest is merged in small steps',
  },
  untidiedBlocksMax: {
    value: 4,
    unit: 'blocks',
    what: 'blocks that may come without such a pause before the index and the history are updated',
    over: 'the replica does not wait any more',
  },
  prunedRowsMax: {
    value: 10_000,
    unit: 'rows',
    what: 'rows of history dropped in one transaction',
    over: 'the next transaction continues',
  },
  widenedRowsMax: {
    value: 2_000, // a few milliseconds: a block may come meanwhile
    unit: 'entries',
    what: 'entries of old history regrouped in one transaction, rounded up to whole rows',
    over: 'the next transaction continues',
  },
  feedEndLookEveryMs: {
    value: 1_000,
    unit: 'ms',
    what: "time between two checks of the feed's end",
    over: 'the distance to it is known late',
  },
  behindTimeMaxMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time after which a record that was on the feed must be applied',
    over: 'the replica is in the condition `replica/behind`: `/ready` is 503 until it is level',
  },
  feedSilentTimeMaxMs: {
    value: 12_000, // beats are 10 s apart at most (--heartbeat-interval)
    unit: 'ms',
    what: 'time without a record of the feed, while the process runs',
    over: 'the replica is in the condition `feed/silent`',
  },
  healthLookEveryMs: {
    value: 500,
    unit: 'ms',
    what: "time between two checks of the replica's conditions",
    over: 'a change is seen late',
  },
  coverLookEveryMs: {
    value: 1_000,
    unit: 'ms',
    what: 'time between two checks of the records that the feed has dropped',
    over: 'a change is seen late',
  },
  coverSamplesMax: {
    value: 600,
    unit: 'values',
    what: 'measurements from which the rate of the feed is estimated (ten minutes)',
    over: 'the oldest is forgotten',
  },
  chainStalledMinMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time without a new block after which the chain counts as stalled: five block times, at least this',
    over: 'the log says so, and `drover_replica_chain_stalled` is 1',
  },
  reorgHoldMinMs: {
    value: 50,
    unit: 'ms',
    what: 'shortest block time that counts for holding back a lower head (two block times)',
    over: 'a shorter block time counts as this',
  },
  setBackHoldMaxMs: {
    value: 500,
    unit: 'ms',
    what: 'time for which a lower head of a client for development is held back',
    over: 'the head steps down',
  },
  reorgHoldMaxMs: {
    value: 15_000,
    unit: 'ms',
    what: 'longest block time that counts for holding back a lower head',
    over: 'a longer block time counts as this',
  },
  healthBackAfterMs: {
    value: 3_000, // beats come at least once a second
    unit: 'ms',
    what: 'time for which a replica must hear its feed again after a long silence',
    over: 'gateways ask the replica again',
  },
  sectionBytesMax: {
    value: SECTION_BYTES_MAX,
    unit: 'bytes',
    what: 'one section of a frame, decompressed',
    over: 'the frame is refused',
  },
} as const satisfies LimitTable
