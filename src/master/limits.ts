/** Limits of a master. Those that an operator chooses are options. */
import type { LimitTable } from '#base/lib/limit.ts'
import { linkServerLimits } from '#cluster/link/limits.ts'
import * as client from './client-limits.ts'
import { nodeLimits } from '#ethereum/rpc/node-load/limits.ts'
import { spoolLimits } from '#base/io/storage/spools.ts'
import { STREAMED_BYTES_MIN } from '#ethereum/rpc/client/large-responses.ts'

export const masterLimits = {
  clientCallsQueuedMax: {
    value: client.CALLS_QUEUED_MAX,
    unit: 'calls',
    what: "the master's own calls that are queued for the node",
    over: 'rejected (`master/client-busy`)',
  },
  unspooledResponseBytesMax: {
    value: STREAMED_BYTES_MIN,
    unit: 'bytes',
    what: 'size of a forwarded response that stays in memory',
    over: 'it is spooled, and streamed as the node wrote it',
  },
  ...spoolLimits,
  prefetchedWitnessesMax: {
    value: 4_096,
    unit: 'blocks',
    what: 'witnesses that a master has fetched ahead while it is behind its node',
    over: 'it fetches the next one when it has proven a block',
  },
  prefetchedWitnessBytesMax: {
    value: 16 * 1024 * 1024 * 1024,
    unit: 'bytes',
    what: 'disk space of those witnesses',
    over: 'it fetches the next one when there is room',
  },
  forwardedBytesMax: {
    value: 32 * 1024 * 1024, // parsing and encoding take several times as much memory
    unit: 'bytes',
    what: 'forwarded responses that are being received or sent, besides the oldest',
    over: 'the others are not read until there is room; after 9 s, when geth gives up on a response, its call is repeated',
  },
  ...nodeLimits,
  restartIntervalMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time between the exits of two masters whose proving or publishing has failed',
    over: 'the next one exits, so that its supervisor restarts it. Until then, it forwards calls',
  },
  restartBackoffMs: {
    value: 300_000,
    unit: 'ms',
    what: "time for which such a master only forwards calls, if it had not reached its node's head",
    over: 'it exits at its next turn',
  },
  clientStallTimeoutMs: {
    value: 1_000,
    unit: 'ms',
    what: 'time without any response from the node while a call is pending',
    over: 'gateways use other masters until it responds; if there is none, requests wait',
  },
  clientUnreachableTimeoutMs: {
    value: 3_000,
    unit: 'ms',
    what: 'time without any response from a node whose connection is still open',
    over: 'the master enters the condition `master/client-unreachable`',
  },
  reorgDepthMax: {
    value: 4_096, // deeper than any reorg that a store can undo
    unit: 'blocks',
    what: 'length of a branch of the node that is traced back to a common ancestor',
    over: 'the node is rejected (`master/foreign-chain`)',
  },
  maintenanceKeepAliveMs: {
    value: 10_000, // drover maintain renews every second
    unit: 'ms',
    what: 'time within which the holder of a maintenance lease must renew it, also after a master restart',
    over: 'the master resumes serving as soon as its node does, which ends the lease',
  },
  clientLagTimeoutMs: {
    value: 2_000,
    unit: 'ms',
    what: "time that the node may be more than 3 blocks and 2 s behind the cluster's head",
    over: 'the master enters the condition `master/client-behind`',
  },
  feedSilenceTimeoutMs: {
    value: 12_000, // a master reads back its own heartbeats, which are at most 10 s apart
    unit: 'ms',
    what: 'time without a feed record',
    over: 'the master enters the condition `feed/silent`',
  },
  gapFillTimeoutMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time that a master waits for another known master to fill part of a gap in the feed',
    over: 'the feed continues at a newer block, and replicas sync the state again',
  },
  recentPendingTransactionsMax: {
    value: 16_384,
    unit: 'transactions',
    what: 'recent pending transactions buffered for gateways that read slowly or reconnect',
    over: 'the oldest are skipped and counted. A filter misses them too, if it moves to a gateway that was not listening',
  },
  sentTransactionsMax: {
    value: 65_536,
    unit: 'transactions',
    what: 'sent transactions that are recorded to keep polls for their receipts off the node',
    over: 'the least recently sent or polled is forgotten, and its polls reach the node',
  },
  sentTransactionsPerCallerMax: {
    value: 16_384,
    unit: 'transactions',
    what: 'recorded transactions of one caller',
    over: "that caller's oldest is forgotten",
  },
  clientSubscriptionsMax: {
    value: 1_024,
    unit: 'subscriptions',
    what: 'distinct subscriptions that only the node has, for all gateways, as on one connection to reth',
    over: 'another master is tried, or the subscription is rejected with -32005',
  },
  historyCacheBytesMax: {
    value: 128 * 1024 * 1024,
    unit: 'bytes',
    what: 'cached responses of the node about finalized blocks',
    over: 'the least recently used are evicted; a response of more than an eighth is not cached',
  },
  ...linkServerLimits,
} as const satisfies LimitTable

/** Largest request body on the admin port. */
export const ADMIN_BODY_BYTES_MAX = 64 * 1024
/**
 * After failing to follow its node for this long, a master reports that it is `syncing`, and takes the blocks
 * that other masters have published from the feed.
 */
export const FOLLOW_FAILURE_TIMEOUT_MS = 15_000
/** Timeout of one eth_createAccessList call, which never returns for some transactions. */
export const ACCESS_LIST_TIMEOUT_MS = 300

/** A head event is published at least this often while a long branch is executed. */
export const HEAD_EVENT_EVERY_BLOCKS = 32
