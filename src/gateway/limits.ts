/** The fixed limits of a gateway. The limits that an operator can choose are in `options.ts`. */
import type { LimitTable } from '#base/lib/limit.ts'
import { subscriptionLimits } from '#ethereum/rpc/subscriptions/limits.ts'
import { filterLimits } from '#cluster/link/filter-records.ts'
import { OUTAGE_WAIT_MS } from '#cluster/link/requests.ts'
import { STAND_IN_DELAY_MS } from '#gateway/head/feed-view.ts'
import { GATEWAYS_MAX } from '#gateway/head/leases/coordinator.ts'
import { STATUS_TIMEOUT_MS } from '#gateway/head/machine/liveness.ts'

export const gatewayLimits = {
  requestsQueuedMax: {
    value: 16_384,
    unit: 'requests',
    what: 'requests that wait for --max-in-flight, counting one for each 16 KiB of a small body. One caller may use 80% of the queue',
    over: 'rejected with -32005 and 503',
  },
  headWaitMaxMs: {
    value: 500,
    unit: 'ms',
    what: 'time that a request waits for a head or a block that is not known to be on its way',
    over: 'rejected with -32005 and 503. Otherwise it waits until --request-timeout',
  },
  outageWaitMaxMs: {
    value: OUTAGE_WAIT_MS,
    unit: 'ms',
    what: 'time for which requests wait once replicas or nodes have become unreachable, or the gateway has no head',
    over: 'requests that need them are rejected with -32005 and 503',
  },
  departedNodeTimeMaxMs: {
    value: 600_000, // enough to restart or upgrade a node
    unit: 'ms',
    what: 'time for which an unavailable node is expected back',
    over: 'calls that only it can serve get the error of the remaining nodes instead of -32005, except reads of its history while its master is listed',
  },
  leaseWaitMaxMs: {
    value: 10_000, // enough for an election in the control store and a takeover, on a busy machine
    unit: 'ms',
    what: "time since a gateway's last read lease for which requests wait for the next one",
    over: 'requests that depend on the head are rejected with -32005 and 503; reads of finalized blocks are still served',
  },
  standInDelayMs: {
    value: STAND_IN_DELAY_MS,
    unit: 'ms',
    what: 'time without a replica that has the served head, or without a node',
    over: 'nodes serve its reads, or else upstreams',
  },
  clientSubscriptionsMax: {
    value: 1_024,
    unit: 'subscriptions',
    what: 'subscriptions that only the node has (geth has none), counting equal ones once, and all filters of pendingLogs as one; one caller may open 80 %',
    over: "rejected with -32000 if the caller's own are too many, or else with -32005",
  },
  clientSubscriptionBytesMax: {
    value: 64 * 1024,
    unit: 'bytes',
    what: 'parameters of such a subscription, except a filter of pendingLogs',
    over: 'rejected with -32602',
  },
  pendingRecoveryMs: {
    value: 10_000,
    unit: 'ms',
    what: 'time for which a node must keep up after it has failed or lagged, with --preconfirmations',
    over: 'its callers read pending from it again',
  },
  heldRequestsMax: {
    value: 512,
    unit: 'requests',
    what: 'requests that are held until the served head has followed the node; one caller may use 80 %',
    over: 'further ones wait at most 5 s',
  },
  stalledReadsMax: {
    value: 256,
    unit: 'calls',
    what: 'calls waiting for a stalled master, node or replica with more data; one caller may use 80 %',
    over: 'a further one waits for five seconds, and is then rejected with -32005',
  },
  headLagTimeoutMs: {
    value: 12_000,
    unit: 'ms',
    what: 'time within which a block of the node must be served; 3s if four blocks are waiting',
    over: 'the gateway enters the condition `gateway/head-behind`, and `eth_syncing` reports the lag',
  },
  statusTimeoutMs: {
    value: STATUS_TIMEOUT_MS.min,
    unit: 'ms',
    what: 'time without a status from a replica or master; up to 1 s if its round trip is long or varies, and 400 ms more while no request waits',
    over: 'it receives no requests until it reports again',
  },
  groupGatewaysMax: {
    value: GATEWAYS_MAX,
    unit: 'connections',
    what: 'gateways in one group',
    over: 'a further gateway gets no read lease',
  },
  forwardedBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'responses from masters, upstreams and further replicas for one request body (at least 40 MiB more than --batch-response-max-size), and as much for its filter changes',
    over: 'the remaining such calls are rejected with -32003, as in geth. A streamed response counts as 40 MiB, whatever its size',
  },
  txPoolSearchesMax: {
    value: 200,
    unit: 'transactions',
    what: 'transaction lookups per second that query all masters, except for transactions that this gateway is still rebroadcasting',
    over: "only one master is queried, so a transaction that is only in another node's pool returns `null`",
  },
  trackedTransactionsMax: {
    value: 1_024,
    unit: 'transactions',
    what: 'transactions tracked for rebroadcast until they are included',
    over: 'the caller with the most loses its oldest',
  },
  trackedTransactionsBytesMax: {
    value: 16 * 1024 * 1024,
    unit: 'bytes',
    what: 'total size of the transactions tracked for rebroadcast',
    over: 'the caller with the most loses its oldest',
  },
  trackedTransactionTtlMs: {
    value: 30 * 60_000,
    unit: 'ms',
    what: 'time for which a transaction is rebroadcast',
    over: 'it is no longer tracked',
  },
  pendingTransactionsMax: {
    value: 16_384,
    unit: 'transactions',
    what: 'recent pending transactions that wait for a lookup, or are buffered. For filters, those of the last ten minutes are buffered too, up to the memory budget at 512 bytes each',
    over: 'a subscription misses the newest, and a filter that has not been polled the oldest',
  },
  filterChangesBytesMax: {
    value: 4 * 1024 * 1024, // viem 2.57 drops a response above 10 MiB, and the filter has advanced by then
    unit: 'bytes',
    what: 'size of one eth_getFilterChanges result, plus at most one block, one reorg or 16 pending transactions',
    over: 'the next poll returns the rest',
  },
  ...filterLimits,
  ...subscriptionLimits,
} as const satisfies LimitTable

/** Calls of one request body that are forwarded to a master concurrently. */
export const FORWARD_CONCURRENCY = 16
/**
 * The longest wait of a request that exceeds `heldRequestsMax` or `stalledReadsMax`. It is longer than the
 * served head usually lags the node. But it is short enough that, during a stall, waiting requests do not use
 * up `--max-in-flight` and so block the reads that replicas can serve.
 */
export const OVERFLOW_WAIT_MS = 5_000
