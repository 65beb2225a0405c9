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
  missing_state: 'replica lacks the state',
  fetched: 'replica fetched data for it',
  node_lost: 'a node went away while a replica fetched for it',
  no_trie: 'needs the state trie',
  not_stored: 'no replica stores that part of the chain',
  replica_down: 'the replica that has the data is down',
  client_only: 'only a node can compute it',
  low_memory: 'trace needs more memory than a replica has',
  batch_size: 'response is too large for a batch',
  no_rules: 'block has no trusted rules',
  call_unlisted: 'portable calls are not enabled for this chain or fork',
  call_no_profile: 'block has not been probed',
  call_unconfirmed: 'a system account or a field is not confirmed yet',
  call_unconfirmable: 'a system account or a field differs at the node, or cannot be checked',
  call_refuted: 'a similar call has differed at the node',
  call_request: 'call has fields, overrides or funds that only the node can judge',
  call_opcode: 'call runs an opcode that differs at the node',
  call_halt: 'call halts, or a subcall does without exact gas',
  call_value: 'result may depend on fees or transfers that differ at the node',
  call_size: 'call or its trace is too deep or too large',
  call_no_code: 'callee may be native, or is the coinbase',
  call_gas: 'result may depend on gas that differs at the node',
  call_trace: 'traces a call, whose size a replica has checked',
  pass_through: 'replicas lack the method or tracer',
  stand_in: 'no replica is available',
  suspect_state: 'masters differ about the state',
  preferred: 'listed in --prefer-node',
  differs: 'the self-check has found that replicas differ',
  dev_node: 'compared with the dev node',
  other: 'reason not reported',
} as const

export type ForwardReason = keyof typeof FORWARD_REASONS

/**
 * Returns true if a call was forwarded because its block has no trusted rules. The `call_*` reasons count
 * too, because they say why it could not be served as a portable call instead.
 */
export function isForLackOfRules(reason: ForwardReason | undefined): boolean {
  return reason === 'no_rules' || reason?.startsWith('call_') === true
}

/**
 * Returns true if a replica may serve a portable call later, once the masters have probed its block, or the
 * node has confirmed the system accounts and fields that it uses.
 */
export function isForLackOfEvidence(reason: ForwardReason | undefined): boolean {
  return reason === 'call_no_profile' || reason === 'call_unconfirmed'
}

/**
 * Validates a reason from another process. Returns `other` if that process, which may run another release,
 * has sent an unknown reason or none.
 */
export function toForwardReason(value: unknown): ForwardReason {
  return typeof value === 'string' && Object.hasOwn(FORWARD_REASONS, value)
    ? (value as ForwardReason)
    : 'other'
}
