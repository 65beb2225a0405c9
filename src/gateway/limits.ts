/** Fixed limits of a gateway. The code reads them here, and `drover config show` lists them. */
import type { LimitTable } from '#lib/limit.ts'
import { eventLimits } from '#rpc/subscriptions/limits.ts'
import { filterLimits } from '#link/filter-records.ts'
import { callerLimits } from '#link/limits.ts'
import { CLAIMS_KEPT_MAX, WORD_WITHIN_MS } from '#gateway/head/machine/claims.ts'
import { GATEWAYS_MAX } from '#gateway/head/leases/coordinator.ts'
import { SILENT_MS } from '#gateway/head/machine/liveness.ts'
import { PATIENCE_MS_MAX } from '#gateway/head/machine/patience.ts'
import { ASK_AGAIN_MS } from '#gateway/head/machine/served-head.ts'

export const gatewayLimits = {
  waitTimeMaxMs: {
    value: 500, // architecture §9
    unit: 'ms',
    what: 'time that a request waits for a head, a holder, or what is not served yet',
    over: 'refused with -32005 and 503',
  },
  headPatienceMaxMs: {
    value: PATIENCE_MS_MAX,
    unit: 'ms',
    what: 'time that a head which one replica has waits for half of them: a quarter of the learned block time, at least 25 ms, at most this',
    over: 'it is served by those that have it',
  },
  headClaimTimeMaxMs: {
    value: WORD_WITHIN_MS,
    unit: 'ms',
    what: 'time in which replicas must agree about a head that one of them has',
    over: 'the served head stays, and an error is logged; without a master, half of the replicas suffice where the other half lags',
  },
  headClaimsMax: {
    value: CLAIMS_KEPT_MAX,
    unit: 'blocks',
    what: 'newest heads of each replica that are kept and compared with those of the others',
    over: 'the oldest is forgotten',
  },
  linkSilenceMaxMs: {
    value: SILENT_MS, // three heartbeats of a link
    unit: 'ms',
    what: 'time without a status of a replica or a master',
    over: 'it is asked nothing until it speaks again',
  },
  feedEndAskAgainMs: {
    value: ASK_AGAIN_MS,
    unit: 'ms',
    what: "time that a starting gateway waits for a replica to tell the feed's end",
    over: 'it asks again; nothing is served before',
  },
  frontGatewaysMax: {
    value: GATEWAYS_MAX,
    unit: 'connections',
    what: 'gateways of one front',
    over: 'a further one gets no read grant',
  },
  frontQueuedBytesMax: {
    value: 64 * 1024,
    unit: 'bytes',
    what: 'messages that wait for another gateway',
    over: 'further ones are dropped',
  },
  standbyMovesMax: {
    value: 256,
    unit: 'blocks',
    what: 'newest heads of each feed that are kept for a switch to it',
    over: 'subscribers of new heads do not hear of older ones',
  },
  bodiesBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'large bodies of all requests that were let in',
    over: 'a further one is refused with -32005 and 503',
  },
  glanceBytesMax: {
    value: 64 * 1024, // one piece of the link
    unit: 'bytes',
    what: 'body that is sent on to a replica after a glance at the names of its methods',
    over: 'it is read at the gateway first',
  },
  attemptsMax: {
    value: 16,
    unit: 'attempts',
    what: 'attempts of one request, over all heads that it was bound to',
    over: 'refused with -32005 and 503',
  },
  keptChunksMax: {
    value: 512, // 16 MiB
    unit: 'chunks',
    what: 'chunks of 32 KiB kept for the answers to come',
    over: 'they are left to the garbage collector',
  },
  silencesMax: {
    value: 2,
    unit: 'attempts',
    what: 'replicas that may fall silent over one request',
    over: 'refused with -32005 and 503, and counted as a suspect',
  },
  linkConnectTimeMaxMs: {
    value: 1_000,
    unit: 'ms',
    what: 'time to connect to a replica or a master',
    over: 'it is tried again with growing pauses',
  },
  linkDrainTimeMaxMs: {
    value: 30_000, // longer than a replica drains
    unit: 'ms',
    what: 'time in which a draining member must have answered its requests',
    over: 'the connection is closed, and another member is asked',
  },
  forwardsMax: {
    value: 16,
    unit: 'calls',
    what: 'calls of one body that are passed to a master at once',
    over: 'they wait their turn',
  },
  forwardedBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'answers of masters and upstreams to the reads of one body, and as much for the changes of its filters',
    over: 'its further such calls are refused with -32003',
  },
  forwardHedgeMs: {
    value: 250,
    unit: 'ms',
    what: "time for a master's answer to a forwarded call",
    over: 'the next master is asked too, and the first answer counts',
  },
  poolSearchesMax: {
    value: 200,
    unit: 'transactions',
    what: 'lookups by hash in one second that go to all masters, apart from transactions that this gateway still sends',
    over: "one master is asked, and a transaction in only another client's pool is `null`",
  },
  lastWordTimeMaxMs: {
    value: 1_000,
    unit: 'ms',
    what: 'time in which a client for development names its head, and again to confirm a read of state',
    over: "the replica's answer counts",
  },
  lastWordCatchUpMaxMs: {
    value: 3_000,
    unit: 'ms',
    what: 'time that a read of state waits until the newest block of a client for development is served',
    over: 'it is answered at the served head, and no read waits until that block is served',
  },
  differencesMax: {
    value: 1_024,
    unit: 'calls',
    what: 'reads that are remembered because a client for development gave another answer than a replica',
    over: 'the condition may end too early',
  },
  receiptWaitsMax: {
    value: 320,
    unit: 'calls',
    what: 'calls of eth_sendRawTransactionSync that wait for a block; one client gets four fifths',
    over: 'refused with -32005, and the transaction is not sent',
  },
  keptTransactionsMax: {
    value: 1_024,
    unit: 'transactions',
    what: 'transactions kept to be sent again until a block has them',
    over: 'the client that has most of them loses its oldest',
  },
  keptTransactionsBytesMax: {
    value: 16 * 1024 * 1024,
    unit: 'bytes',
    what: 'the same, in bytes',
    over: 'the client that has most of them loses its oldest',
  },
  keptTransactionTimeMaxMs: {
    value: 30 * 60_000,
    unit: 'ms',
    what: 'time that a transaction is kept',
    over: 'it is forgotten',
  },
  transactionLookupsMax: {
    value: 64,
    unit: 'transactions',
    what: 'kept transactions that one request to a replica looks up; all are looked up when the head moves, at most once a second',
    over: 'a further request follows',
  },
  resentTransactionsMax: {
    value: 64,
    unit: 'transactions',
    what: 'kept transactions that are sent again after these lookups',
    over: 'the others have their turn after the next ones',
  },
  endedTransactionsMax: {
    value: 4_096,
    unit: 'transactions',
    what: 'replaced and dropped transactions that drover_transactionStatus remembers',
    over: 'the oldest becomes unknown',
  },
  keptPendingMax: {
    value: 16_384,
    unit: 'transactions',
    what: 'newest pending transactions that are known as told, and kept for filters',
    over: 'the oldest is forgotten: a filter that has not read it misses it',
  },
  pendingLookupsMax: {
    value: 4_096,
    unit: 'transactions',
    what: 'pending transactions that wait to be looked up for subscriptions of whole ones',
    over: 'the newest are not told, and are counted',
  },
  filterRecordTimeMaxMs: {
    value: 500,
    unit: 'ms',
    what: 'time in which a replica must say that it keeps the record of a filter',
    over: 'another replica is asked to keep it',
  },
  servedHeadsMax: {
    value: 4_096,
    unit: 'blocks',
    what: 'newest served heads that are kept for filters',
    over: 'a filter that was not read since hears only of the blocks by which the chain differs from then',
  },
  filterStuckTimeMaxMs: {
    value: 60_000, // longer than the restart of a replica
    unit: 'ms',
    what: 'time that a filter waits for a block that no replica shows, from the first poll that failed',
    over: 'it is dropped: `filter not found`',
  },
  knownFiltersMax: {
    value: 16_384,
    unit: 'records',
    what: 'filters that a gateway knows without asking replicas',
    over: 'it asks them for the one that was not read for the longest',
  },
  knownFiltersCharactersMax: {
    value: 32 * 1024 * 1024,
    unit: 'characters',
    what: 'criteria of these filters',
    over: 'the same',
  },
  bodyCriteriaCharactersMax: {
    value: 1024 * 1024,
    unit: 'characters',
    what: 'criteria of the filters whose logs one batch asks for',
    over: 'further such calls are refused with -32003',
  },
  filterChangesBytesMax: {
    value: 4 * 1024 * 1024, // viem 2.57 drops an answer above 10 MiB, and the filter has moved on by then
    unit: 'bytes',
    what: 'changes of one answer to eth_getFilterChanges, and at most those of one block, one reorganisation or 16 pending transactions more',
    over: 'the next answer has the rest',
  },
  statusReadersMax: {
    value: 16,
    unit: 'connections',
    what: 'WebSockets on which /status is pushed',
    over: 'closed with code 1013; a dashboard then polls',
  },
  ...filterLimits,
  ...callerLimits,
  ...eventLimits,
} as const satisfies LimitTable
