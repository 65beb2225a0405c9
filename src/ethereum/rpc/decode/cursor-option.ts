/**
 * Decodes the `cursor` option of `eth_subscribe`, a Drover extension that adds a resumable cursor to each
 * notification (docs/develop/subscriptions.md).
 */
import { invalidArgument } from './geth-hex.ts'
import { isPlainObject } from './go-struct.ts'
import type { SubscriptionRequest } from './subscription.ts'

export interface CursorOption {
  /** The remaining parameters, in the form that geth accepts. */
  readonly params: unknown
  /** `true` starts at the current head, and a string resumes after that cursor. */
  readonly cursor: true | string | undefined
}

/** The subscriptions that accept the option. */
const WITH_CURSORS: readonly unknown[] = [
  'newHeads',
  'logs',
  'transactionReceipts',
  'stateChanges',
] satisfies SubscriptionRequest['kind'][]

/**
 * Separates the `cursor` option from the parameters of `eth_subscribe`.
 *
 * @throws RpcFailure if the option is neither `true` nor a string
 */
export function splitCursorOption(params: unknown): CursorOption {
  const [name, options, ...more] = Array.isArray(params) ? (params as readonly unknown[]) : []
  if (!WITH_CURSORS.includes(name) || !isPlainObject(options) || !Object.hasOwn(options, 'cursor'))
    return { params, cursor: undefined }

  const { cursor, ...rest } = options as { readonly cursor: unknown }
  if (cursor !== true && typeof cursor !== 'string')
    throw invalidArgument(1, 'cursor must be true or a cursor string')

  // `newHeads` takes no options in geth, so drop the object if it had only the cursor.
  const dropsOptions = name === 'newHeads' && Object.keys(rest).length === 0
  return { params: dropsOptions ? [name, ...more] : [name, rest, ...more], cursor }
}
