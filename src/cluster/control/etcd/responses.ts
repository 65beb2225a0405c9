/**
 * The response documents of etcd's JSON API, and the Faults for its errors. A stream wraps each response in
 * `result`. An error has one of three forms:
 *
 *     { code, message }                    of a call. etcd 3.4 and 3.5 repeat the message in `error`
 *     { error: { code, message } }         of a stream, since etcd 3.6
 *     { error: { grpc_code, message } }    of a stream, in etcd 3.4 and 3.5
 */
import { Fault } from '#base/lib/fault.ts'

export interface EtcdKeyValue {
  readonly key: string
  readonly value?: string
  readonly mod_revision: string
}

/** The fields that Drover reads, across all response types. */
export interface EtcdResponse {
  readonly header?: { readonly revision: string; readonly cluster_id?: string; readonly member_id?: string }
  readonly kvs?: readonly EtcdKeyValue[]
  readonly responses?: readonly { readonly response_range?: EtcdResponse }[]
  readonly TTL?: string
  readonly events?: readonly { readonly type?: 'DELETE'; readonly kv: EtcdKeyValue }[]
  readonly created?: boolean
  readonly canceled?: boolean
  readonly cancel_reason?: string
  readonly compact_revision?: string
  readonly token?: string
}

export interface EtcdError {
  /** A gRPC status code. */
  readonly code: number
  readonly message: string
}

/** gRPC status codes. */
export const NOT_FOUND = 5
export const UNAVAILABLE = 14
const CANCELLED = 1
const UNKNOWN = 2
const DEADLINE = 4
const PERMISSION_DENIED = 7
const EXHAUSTED = 8
const OUT_OF_RANGE = 11
const INTERNAL = 13
const TRANSIENT_CODES = [CANCELLED, UNKNOWN, DEADLINE, EXHAUSTED, INTERNAL, UNAVAILABLE]

/** What to do about an error, by its message. */
const REMEDIES: readonly (readonly [message: RegExp, remedy: string])[] = [
  [/user name is empty/, 'set ETCDCTL_USER and ETCDCTL_PASSWORD'],
  [/authentication failed/, 'correct ETCDCTL_USER and ETCDCTL_PASSWORD'],
  [/permission denied/, "set ETCDCTL_USER to a user whose role has readwrite on this cluster's prefix"],
  // The JSON API is a gRPC client of its own member, and connects with the member's certificate.
  [
    /broken pipe|bad certificate|connection reset|connection closed|connection error/,
    "if this persists, check that etcd's own certificate also allows client authentication",
  ],
]

/**
 * Unwraps a response document, or throws its error as a Fault. Returns undefined if the call refers to a
 * lease that has ended, or to a compacted revision.
 *
 * @throws Fault control/no-leader, control/full, control/store-mismatch, control/etcd
 */
export function parseResponse(document: unknown, address: string): EtcdResponse | undefined {
  const error = errorOf(document)
  if (error === undefined) return unwrap(document)

  const { code, message } = error
  if (code === NOT_FOUND && message.includes('lease')) return undefined
  if (code === OUT_OF_RANGE && message.includes('compacted')) return undefined

  const remedy = REMEDIES.find(([pattern]) => pattern.test(message))?.[1]
  const description = `etcd at ${address} returned an error: ${message}${remedy ? `: ${remedy}` : ''}`
  if (code === OUT_OF_RANGE && message.includes('future revision'))
    throw new Fault('control/store-mismatch', `${description}: it was restored or recreated`)
  if (message.includes('space exceeded')) throw new Fault('control/full', description)
  if (TRANSIENT_CODES.includes(code) || isStaleToken(error)) throw new Fault('control/no-leader', description)
  throw new Fault('control/etcd', description)
}

/** Returns the error in a response document, or undefined if the call has succeeded. */
export function errorOf(document: unknown): EtcdError | undefined {
  const response = unwrap(document)

  // etcd rejects the user of a watch in an ordinary response, which both creates and cancels the watch.
  if (response.created && response.canceled && response.cancel_reason !== undefined)
    return { code: PERMISSION_DENIED, message: response.cancel_reason.replace(/^rpc error: .* desc = /, '') }
  if (response.header !== undefined) return undefined

  const { code, grpc_code, message = 'unexpected response, expected that of etcd 3.4 or later' } = response
  return { code: grpc_code ?? code ?? 0, message: String(message) }
}

/** Checks whether etcd has rejected a token that has expired, or that predates a change of users or roles. */
export function isStaleToken({ message }: EtcdError): boolean {
  return /invalid auth token|revision (of auth store|in header) is old/.test(message)
}

function unwrap(document: unknown): EtcdResponse & Partial<EtcdError> & { readonly grpc_code?: number } {
  const wrapped = (document ?? {}) as { result?: object; error?: object | string | null }
  return wrapped.result ?? (typeof wrapped.error === 'object' ? wrapped.error : undefined) ?? wrapped
}
