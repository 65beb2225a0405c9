/**
 * The reasons for which a call needs an execution client or an upstream. Each key is a metric label, and its text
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
  no_trie: 'needs the state trie',
  not_stored: 'no replica stores that part of the chain',
  replica_down: 'the replica that has the data is down',
  client_only: 'only a client can compute it',
  no_rules: 'block has no trusted rules',
  pass_through: 'replicas lack the method or tracer',
  stand_in: 'no replica is available',
  dev_node: 'compared with the dev node',
  other: 'reason not reported',
} as const

export type ForwardReason = keyof typeof FORWARD_REASONS

/** Validates a reason from another process, whose release may have others or send none. */
export function toForwardReason(value: unknown): ForwardReason {
  return typeof value === 'string' && Object.hasOwn(FORWARD_REASONS, value)
    ? (value as ForwardReason)
    : 'other'
}

/** Returns whether a replica has forwarded a request, given as its JSON text, for the reason `client_only`. */
export function isClientOnly(request: string): boolean {
  return request.endsWith(',"reason":"client_only"}')
}

/** Returns whether a replica has forwarded a request, given as its JSON text, for the reason `no_rules`. */
export function lacksRules(request: string): boolean {
  return request.endsWith(',"reason":"no_rules"}')
}

/** Returns whether a replica has forwarded a request, given as its JSON text, for the reason `missing_state`. */
export function lacksKeys(request: string): boolean {
  return request.endsWith(',"reason":"missing_state"}')
}

/** Returns the message of a replica's error for the reason `old_state`. */
export function oldStateMessage(number: number, cause: string): string {
  return `historical state of block ${number} is not available: ${cause}`
}

/** Reads the block number from a response with that message. The call itself may have named only a hash. */
export function oldStateBlock(response: string): number | undefined {
  const digits = /"message":"historical state of block (\d+) is not available/.exec(response)?.[1]
  return digits === undefined ? undefined : Number(digits)
}
