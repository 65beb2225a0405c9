/**
 * The reasons for which a call needs a node or an upstream. Each key is a metric label, and its text
 * is shown in `drover status`, on the dashboard and in docs/reference/metrics.md.
 */
export const FORWARD_REASONS = {
  transaction: 'sends a transaction',
  pending: 'reads the pool or pending state',
  unknown_transaction: 'transaction is in no stored block',
  unknown_block: 'no stored block has the hash',
  old_block: 'block is older than the stored ones',
  old_state: 'state is older than the state history',
  missing_state: 'state is not synced yet',
  fetched: 'replica fetched data for it',
  node_lost: 'a node went away while a replica fetched for it',
  no_trie: 'needs the state trie',
  not_stored: 'no replica stores that part of the chain',
  replica_down: 'the replica that has the data is down',
  client_only: 'only a node can compute it',
  low_memory: 'trace needs more memory than a replica has',
  batch_size: 'response is too large for a batch',
  no_rules: 'block has no trusted rules',
  call_no_profile: 'block has not been probed',
  call_unconfirmed: 'contract, function or sender is not confirmed',
  call_refuted: 'a similar call has differed at the node',
  call_request: 'call has value, fees or overrides',
  call_opcode: 'call runs an opcode that differs at the node',
  call_halt: 'call or a subcall halts',
  call_value: 'call moves value or deploys for a sender',
  call_size: 'call is too deep or too large',
  call_no_code: 'callee has no code, and may be native',
  call_gas: 'result may depend on gas that differs at the node',
  pass_through: 'replicas lack the method or tracer',
  stand_in: 'no replica is available',
  suspect_state: 'masters differ about the state',
  preferred: 'listed in --prefer-node',
  dev_node: 'compared with the dev node',
  other: 'reason not reported',
} as const

export type ForwardReason = keyof typeof FORWARD_REASONS

/** Returns true if a call was passed on because its block has no trusted rules, with or without an attempt to run it. */
export function isForLackOfRules(reason: ForwardReason | undefined): boolean {
  return reason === 'no_rules' || reason?.startsWith('call_') === true
}

/** Validates a reason from another process, whose release may have others or send none. */
export function toForwardReason(value: unknown): ForwardReason {
  return typeof value === 'string' && Object.hasOwn(FORWARD_REASONS, value)
    ? (value as ForwardReason)
    : 'other'
}
