/**
 * The reasons for which a request is rejected with -32005 or HTTP 503. Client libraries repeat such a request and
 * load balancers count it against the server, so a reason belongs here only if the same request can succeed later
 * without a change of configuration. Any other failure is a final error with HTTP 200.
 *
 * A reason's key is its metric label, and callers can recognise it by its message. docs/reference/retry-reasons.md is
 * generated from this table.
 */
import { CODE, type RpcError, RpcFailure } from './errors.ts'

interface Reason {
  /** The start of the error message. It must not contain parentheses, which enclose the details. */
  readonly message: string
  readonly cause: string
  /** What an operator can do if the error persists. */
  readonly remedy: string
}

export const RETRY_REASONS = {
  no_replica: {
    message: 'no replica is available at the current head',
    cause: 'No replica that has the served head responded, or the gateway has no head to serve yet.',
    remedy: 'Check the replicas in `drover status`.',
  },
  no_replica_with_data: {
    message: 'the replica that has this data is unavailable',
    cause:
      'Only some replicas store the block or the part of the chain that the call reads, and none of those responded.',
    remedy: 'Restart that replica, and run two of each kind.',
  },
  suspect_state: {
    message: 'the state of the replicas may be wrong, and no node serves this call',
    cause:
      'Two masters have derived different changes for a block, and the nodes lack the method or the state, or may not run the call.',
    remedy: 'Follow the advice of `drover status`, which ends with a new generation.',
  },
  no_master: {
    message: 'no master is available for this request',
    cause: 'The call needs a node, and no master with a working node responded.',
    remedy: 'Check the masters and their nodes in `drover status`.',
  },
  no_upstream: {
    message: 'no upstream is available for this request',
    cause: 'No replica or node has the data, and an upstream that may have it did not respond.',
    remedy: "Check the gateway's log for the failing upstreams.",
  },
  no_relay: {
    message: 'no private relay responded',
    cause: 'All private relays failed or timed out. The transaction may have reached one of them.',
    remedy: "Check the gateway's log for the failing relays.",
  },
  no_read_lease: {
    message: 'gateway cannot confirm the current head',
    cause:
      'The gateway has no read lease from the coordinator of its group, so it does not know which head the other gateways serve.',
    remedy: 'Retry at another gateway. `drover status` shows what this one cannot reach.',
  },
  below_min_block: {
    message: 'the served head is below X-Min-Block',
    cause: 'The caller requires a block that is not served yet.',
    remedy: 'Check the lag in `drover status`.',
  },
  head_too_old: {
    message: 'the served head is older than X-Session or X-Max-Lag allows',
    cause: 'The caller requires a newer head than this gateway serves.',
    remedy: 'Check the lag in `drover status`.',
  },
  cursor_ahead: {
    message: 'this cursor cannot be served now',
    cause: 'The cursor is ahead of the served head, or the blocks after it could not be read.',
    remedy: 'Check the lag and the replicas in `drover status`.',
  },
  filter_store: {
    message: 'too few replicas are reachable to look up or store this filter',
    cause: 'Filters are stored on several replicas, and too few of them responded or have room.',
    remedy: 'Check the replicas in `drover status`.',
  },
  filter_block: {
    message: 'a block that this filter needs is not available from any replica',
    cause: 'The replica that has the block is down. If it stays down, the filter is removed.',
    remedy: 'Check the replicas in `drover status`.',
  },
  block_not_applied: {
    message: 'the block is not available on this replica yet',
    cause: 'A master has announced the block, but the replica has not applied it.',
    remedy: "Check the replica's lag in `drover status`.",
  },
  catching_up: {
    message: 'not ready: catching up',
    cause: 'The replica is too far behind the feed to serve its head.',
    remedy: 'Wait, or send requests to a gateway.',
  },
  halted: {
    message: 'not ready: this replica has stopped following the feed',
    cause: "The replica's head may be old, or on a removed branch. The message names its condition.",
    remedy: 'Send requests to a gateway, and follow the advice of `drover status`.',
  },
  reorg: {
    message: 'chain reorg in progress',
    cause: 'The replica is switching to another branch.',
    remedy: 'Nothing: it ends with the reorg.',
  },
  not_synced: {
    message: 'data not available: not synced to this replica, and no node has responded',
    cause: 'The call reads state that has not changed since the feed began. The replica is fetching it.',
    remedy: 'Check the masters in `drover status`. After state sync, replicas need no node for state.',
  },
  call_unconfirmed: {
    message: 'the node has not confirmed this call yet',
    cause:
      'A portable call waits for the probe of its block, or uses a system account or a field for the first time. The node cannot serve it meanwhile, because it is a trace or the block is pruned.',
    remedy: 'Nothing: it ends with the confirmation. If it persists, check the masters in `drover status`.',
  },
  tagged_state_pruned: {
    message: 'the state of the safe or finalized block has been pruned on this replica',
    cause: "The replica has finalized a later block than the gateway's, and has pruned the state below it.",
    remedy: 'Check whether the served head is stalled.',
  },
  trace_state: {
    message: 'the state for a trace was not fetched in time',
    cause: 'A range of traces needs state from a node. What was fetched is kept for the next attempt.',
    remedy: 'Request a shorter range, or run state sync.',
  },
  trace_disk: {
    message: 'not enough disk space for a large response',
    cause:
      'Replicas and masters buffer large responses on disk, and those in flight fill their quota or the disk.',
    remedy: 'Free disk space, add replicas, or raise the quota with `--max-response-size`.',
  },
  client_unavailable: {
    message: 'the node is unavailable',
    cause: "The master's node is down, overloaded or under maintenance. Gateways try another master.",
    remedy: "Check the node and the master's log.",
  },
  client_on_other_chain: {
    message: "the served head is not on the node's canonical chain",
    cause: 'The node has reorged or is behind. Gateways try another master, or the next head.',
    remedy: 'Check that the node is synced.',
  },
  client_ahead: {
    message: 'the node is ahead of the served head',
    cause:
      'The response depends on a block that was not served before the deadline, or that a reorg has removed.',
    remedy: 'Check the lag in `drover status`.',
  },
  client_left_block: {
    message: "the node no longer has the served head's block or state",
    cause:
      'The node has reorged, or has pruned that state, and the served head did not follow before the deadline.',
    remedy: 'Check the lag in `drover status`.',
  },
  response_interrupted: {
    message: 'response was interrupted',
    cause: 'The replica failed while it was sending a long response.',
    remedy: "Check the replica's log.",
  },
  shutting_down: {
    message: 'server is shutting down',
    cause:
      'The process is draining, and the call did not finish in time or arrived on a WebSocket that is closing.',
    remedy: 'Retry at another gateway. If long calls are cut, raise `--drain-timeout`.',
  },
  low_memory: {
    message: 'server is low on memory',
    cause: 'The process is close to its memory limit.',
    remedy: 'Give it more memory, or add processes.',
  },
  gateway_busy: {
    message: 'too many requests',
    cause: 'The queue of requests that wait for `--max-in-flight` is full.',
    remedy: 'Add replicas or gateways.',
  },
  request_buffers: {
    message: 'too much request data in flight',
    cause:
      'The unread requests of all connections have reached their memory limit, and this connection held the most.',
    remedy: 'Send fewer large requests at once, or add processes.',
  },
  subscription_limit: {
    message: 'too many subscriptions',
    cause: "Other callers' subscriptions fill the memory budget, or the limit for those at a node.",
    remedy: 'Add memory or gateways.',
  },
  key_rate: {
    message: 'rate limit exceeded',
    cause: 'The API key has used up its rate. The HTTP status is 429.',
    remedy: "Raise the key's rate.",
  },
  key_connections: {
    message: 'too many WebSocket connections for this API key',
    cause: 'The API key has reached its limit of connections. The HTTP status is 429.',
    remedy: "Raise the key's limit.",
  },
} as const satisfies Record<string, Reason>

export type RetryReason = keyof typeof RETRY_REASONS

/** Builds the -32005 error for a reason. Its message is `MESSAGE (DETAIL), try again`. */
export function retryError(reason: RetryReason, detail?: string): RpcError {
  const { message } = RETRY_REASONS[reason]
  return { code: CODE.limit, message: `${message}${detail === undefined ? '' : ` (${detail})`}, try again` }
}

/** Builds {@link retryError} in the form that a method throws. */
export function retryFailure(reason: RetryReason, detail?: string): RpcFailure {
  return new RpcFailure(retryError(reason, detail))
}
