/** Fixed limits of a master. The code reads them here, and `drover config show` lists them. */
import type { LimitTable } from '#lib/limit.ts'
import { portLimits } from '#link/limits.ts'
import * as publishing from '#feed/fork-choice/publishing.ts'
import { PENDING_TOLD_MAX } from '#link/codec/master-status.ts'
import * as client from './client-limits.ts'
import { proofLimits } from './proof-limits.ts'

export const masterLimits = {
  importAheadBlocksMax: {
    value: 64,
    unit: 'blocks',
    what: 'blocks of a chain file read ahead of the one that is executed',
    over: 'reading waits',
  },
  importAheadBytesMax: {
    value: 32 * 1024 * 1024,
    unit: 'bytes',
    what: 'the same in bytes, at least one block',
    over: 'reading waits',
  },
  clientCallsMax: {
    value: client.CALLS_IN_FLIGHT_MAX,
    unit: 'calls',
    what: 'calls of the execution client in flight',
    over: 'further ones wait',
  },
  clientCallsWaitingMax: {
    value: client.CALLS_WAITING_MAX,
    unit: 'calls',
    what: 'calls that wait for the execution client',
    over: 'refused (`master/client-busy`)',
  },
  clientAnswerBytesMax: {
    value: client.RESPONSE_BYTES_MAX,
    unit: 'bytes',
    what: "the execution client's answer to one call",
    over: 'the call fails, and a WebSocket is closed and reopened; a block with such a witness is proven by `eth_getProof`',
  },
  clientConnectTimeMaxMs: {
    value: client.CONNECT_TIMEOUT_MS,
    unit: 'ms',
    what: 'time to connect to the execution client',
    over: 'it is tried again with growing pauses',
  },
  operatorBodyBytesMax: {
    value: 64 * 1024,
    unit: 'bytes',
    what: 'body of an HTTP request',
    over: 'refused with 413',
  },
  followTroubleTimeMaxMs: {
    value: 15_000,
    unit: 'ms',
    what: "time in which every attempt to follow the client's head fails",
    over: 'the beats say `syncing`, so that no other master waits for this one. A block that failed so long is taken from the feed',
  },
  forwardBodyBytesMax: {
    value: 4 * 1024 * 1024, // a raw transaction with blobs is under 3 MB as hex
    unit: 'bytes',
    what: 'one forwarded call',
    over: 'refused with -32600',
  },
  forwardRequestsMax: {
    value: 256,
    unit: 'calls',
    what: 'forwarded reads of all gateways at once, and as many transactions; one client gets four fifths',
    over: 'refused as overloaded: the gateway asks another master',
  },
  forwardRunningMax: {
    value: 20, // below USERS_IN_FLIGHT_MAX, so that reads and transactions leave places for each other
    unit: 'calls',
    what: 'those reads, or those transactions, that the execution client has at once; one client gets four fifths',
    over: 'they wait, and clients take turns',
  },
  clientSilenceMaxMs: {
    value: 1_000,
    unit: 'ms',
    what: 'time without an answer of the execution client, while a call waits',
    over: 'gateways are told, and their calls are refused with -32005 until it answers',
  },
  beatPauseMinMs: {
    value: 50,
    unit: 'ms',
    what: 'shortest time between two beats: half a block time, at least this, at most --heartbeat-interval',
    over: 'beats are no closer, even with a shorter block time',
  },
  pollPauseMinMs: {
    value: 100,
    unit: 'ms',
    what: "shortest time between two reads of the client's head, safe and finalized: half a block time, at least this, at most --heartbeat-interval",
    over: 'reads are no closer, even with a shorter block time',
  },
  walkBlocksMax: {
    value: 4_096, // deeper than any horizon of undoing
    unit: 'blocks',
    what: 'the longest branch of the client that is followed to its parents',
    over: 'the client is refused (`master/foreign-chain`)',
  },
  aheadBlocksMax: {
    value: 8,
    unit: 'blocks',
    what: 'whole blocks fetched ahead of the one that is executed',
    over: 'fetching waits',
  },
  announcedHeadsMax: {
    value: 256,
    unit: 'blocks',
    what: 'heads that the client has announced, and that a busy master has not reached yet',
    over: 'the oldest get no head event of their own, so subscribers get only their logs',
  },
  refusedBlocksMax: {
    value: 64,
    unit: 'blocks',
    what: 'refused blocks that are remembered',
    over: 'all are forgotten',
  },
  refusedBlockPauseMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time in which a refused block is not executed again',
    over: 'the next head above it has it fetched and executed again',
  },
  unagreedBlocksMax: {
    value: 128,
    unit: 'blocks',
    what: "blocks that a master executes above the cluster's head, with `--master-quorum` 2 or more",
    over: 'it waits for the votes of other masters',
  },
  unagreedTimeMaxMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time for which the head may wait for the votes of other masters',
    over: 'the master is in the condition `feed/unagreed`',
  },
  indexedBlocksMax: {
    value: 1_048_576,
    unit: 'blocks',
    what: 'settled blocks whose place on the feed is remembered',
    over: 'a master further behind asks its client for the older ones',
  },
  keptIndexBlocksMax: {
    value: 65_536,
    unit: 'blocks',
    what: 'settled blocks whose place on the feed is remembered over a restart',
    over: 'a master further behind asks its client for the older ones',
  },
  checkpointEveryMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time between two checkpoints of what a master has read of the feed',
    over: 'a master that is killed reads again what came since',
  },
  feedReadBytesMax: {
    value: 4 * 1024 * 1024,
    unit: 'bytes',
    what: 'records read back from the feed in one piece, and at most one record more',
    over: 'a further piece',
  },
  queuedFramesMax: {
    value: publishing.FRAMES_MAX,
    unit: 'blocks',
    what: 'frames executed and not yet on the feed',
    over: 'executing waits',
  },
  appendBytesMax: {
    value: publishing.APPEND_BYTES_MAX,
    unit: 'bytes',
    what: 'frames of one append, at least one frame',
    over: 'a further append',
  },
  maintenanceAlarmTimeMaxMs: {
    value: 7 * 24 * 3_600_000,
    unit: 'ms',
    what: 'longest time that --alert-after may say',
    over: 'the request is refused; a lease never ends by itself',
  },
  maintenanceUnheardTimeMaxMs: {
    value: 10_000, // drover maintain asks each second
    unit: 'ms',
    what: 'time in which the owner of a maintenance lease must confirm it, and confirm it again after a restart of the master',
    over: 'the master serves as soon as its client does, which ends the lease',
  },
  flushLookEveryMs: {
    value: 10_000,
    unit: 'ms',
    what: "time between two checks of the client's flush interval (--trie-flush-interval)",
    over: 'a restarted client flushes by itself until then',
  },
  flushAskAgainMs: {
    value: 2_000,
    unit: 'ms',
    what: 'time after which a refused flush is asked for again',
    over: 'it is asked again',
  },
  flushAlarmTimeMs: {
    value: 3_600_000,
    unit: 'ms',
    what: 'duration of a flush after which masters raise the alarm of maintenance',
    over: 'the alarm is raised; the flush continues',
  },
  peerLookEveryMs: {
    value: 2_000,
    unit: 'ms',
    what: "time between two checks of the client's peers (--peer-clients)",
    over: 'a restarted client has no peers until then',
  },
  clientBehindTimeMaxMs: {
    value: 2_000,
    unit: 'ms',
    what: "time for which a client may be more than 3 blocks behind the cluster's head",
    over: 'the master is in the condition `master/client-behind`; with `--engine` the client is given the blocks',
  },
  feedSilentTimeMaxMs: {
    value: 12_000, // a master reads back its own beats, which --heartbeat-interval puts 10 s apart at most
    unit: 'ms',
    what: 'time without a record of the feed, while the process runs',
    over: 'the master is in the condition `feed/silent`',
  },
  peerFillWaitMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time at a gap in which no other master fills a part of it, if the feed has known another',
    over: 'the feed goes on at a newer block, and replicas reset their stores',
  },
  engineAgainMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'longest pause before the master offers its client the missing blocks again; the first is a beat, each next one twice as long',
    over: 'the master offers them again',
  },
  engineOwnStoreTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: "time that the help for a client waits until the master's own store has a block's parent",
    over: "it is tried again from the client's head",
  },
  pendingTurnMs: {
    value: 10,
    unit: 'ms',
    what: `time in which at most ${PENDING_TOLD_MAX} pending transactions of the client are told to gateways`,
    over: 'the others are not told, and are counted',
  },
  pendingKeptMax: {
    value: 16_384,
    unit: 'transactions',
    what: 'newest pending transactions kept for gateways that connect',
    over: 'the oldest is forgotten',
  },
  pendingKeptTimeMaxMs: {
    value: 10 * 60_000, // the longest life of a filter that is not polled
    unit: 'ms',
    what: 'time that they are kept, and that the master listens to its client after the last gateway wanted them',
    over: 'they are forgotten',
  },
  pendingPollEveryMs: {
    value: 250,
    unit: 'ms',
    what: 'time between two questions for pending transactions, to a client that has no WebSocket',
    over: 'they are heard of later',
  },
  maintenanceWordsMax: {
    value: 16,
    unit: 'records',
    what: 'requests for maintenance that wait for the feed',
    over: 'the request is refused',
  },
  ...proofLimits,
  ...portLimits,
} as const satisfies LimitTable
