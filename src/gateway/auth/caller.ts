/**
 * Extracts the API key and the request id from an HTTP request, and wraps the request together with its
 * caller's *account* for the rest of the gateway. An account has the limits and the usage counters of one API
 * key, or of one IP address without a key.
 */
import { ANONYMOUS, API_KEY_PATTERN } from '#cluster/control/client/api-keys.ts'
import { type HttpHead, type HttpRequest, offersUpgrade } from '#base/io/net/http.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Caller } from '#cluster/link/requests.ts'
import { isPost } from '#ethereum/rpc/server/http.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import type { Account } from '#gateway/rate-limit/token-bucket.ts'

/** The form of an `X-Request-Id` that is accepted from a caller. */
const REQUEST_ID = /^[\w.:=/+-]{1,128}$/

export interface CallerIdentity {
  /** The caller's address, resolved through trusted proxies. */
  readonly address: string
  /** Undefined if the key is unknown, or if the gateway uses no API keys. */
  readonly account: Account | undefined
  /** The request path without the API key and `--rpc-prefix`. */
  readonly path: string
}

/**
 * Finds the API key of a request. The path takes precedence, then `X-Api-Key`, then a bearer token, because a
 * proxy may use `Authorization` for its own login.
 */
export function extractApiKey(
  { headers }: HttpHead,
  path: string,
): { readonly key: string | undefined; readonly path: string } {
  const segment = path.slice(1, path.endsWith('/') ? -1 : undefined)
  if (API_KEY_PATTERN.test(segment)) return { key: segment, path: '/' }

  const key = headers['x-api-key'] ?? /^bearer +(\S+)$/i.exec(headers['authorization'] ?? '')?.[1]
  return { key, path }
}

/**
 * Returns the path of a request without its query and without `prefix` (`--rpc-prefix`). As in geth, a call
 * may use any path that starts with the prefix. Such a path becomes `/`, or `/KEY` if `hasKeys` is set and
 * its last segment has the form of an API key.
 */
export function pathOf(head: HttpHead, prefix: string | undefined, hasKeys: boolean): string {
  const { target } = head
  const path = target.includes('?') ? target.slice(0, target.indexOf('?')) : target
  if (prefix === undefined || !path.startsWith(prefix)) return path
  if (path !== prefix && !isPost(head) && !offersUpgrade(head, 'websocket')) return path

  const last = path.slice(prefix.length).split('/').findLast(Boolean) ?? ''
  return hasKeys && API_KEY_PATTERN.test(last) ? `/${last}` : '/'
}

/** Checks `--rpc-prefix`. @throws Fault options/invalid */
export function checkRpcPrefix({ rpcPrefix = '/' }: { readonly rpcPrefix?: string | undefined }): void {
  if (!/^\/[^?#\s]*$/.test(rpcPrefix))
    throw new Fault('options/invalid', '--rpc-prefix must be a path that starts with /, such as /rpc')
}

/** Returns the request's `X-Request-Id`, or undefined if it is missing or malformed. */
export function extractRequestId({ headers }: HttpHead): string | undefined {
  const id = headers['x-request-id']
  return id !== undefined && REQUEST_ID.test(id) ? id : undefined
}

/**
 * Returns the identity that per-caller limits apply to. All addresses that share an API key count as one
 * caller.
 */
export function remoteOf({ remote }: HttpHead, account: Account | undefined): string {
  return account === undefined || account.name === ANONYMOUS ? remote : `key ${account.name}`
}

/** An HTTP request together with its caller's identity, and with the settings of the caller's API key. */
export class AdmittedRequest implements HttpRequest {
  readonly method: string
  readonly target = '/'
  readonly headers: HttpRequest['headers']
  readonly body: Uint8Array
  readonly remote: string
  readonly caller: CallerIdentity
  readonly id: string | undefined
  /**
   * Charges the caller's account for work whose cost is known only afterwards, such as a replica's fetches of
   * state. `guard.ts` sets it.
   */
  surcharge: Caller['surcharge']
  readonly #request: HttpRequest

  constructor(request: HttpRequest, caller: CallerIdentity, id: string | undefined) {
    this.method = request.method
    this.headers = request.headers
    this.body = request.body
    this.remote = remoteOf(request, caller.account)
    this.caller = caller
    this.id = id
    this.#request = request
  }

  get signal(): AbortSignal {
    return this.#request.signal
  }

  /** The key's limits on the calls in a batch and on the blocks in a range. */
  get sizes(): Caller['sizes'] {
    return this.caller.account?.terms
  }

  /** The key's own lists of the methods that may and may not be forwarded to a node. */
  get forwardLists(): ForwardLists | undefined {
    return this.caller.account?.terms
  }

  get waitedMs(): number | undefined {
    return this.#request.waitedMs
  }

  /** True if the key's transactions go only to private relays, and not to the public pool. */
  get isPrivate(): boolean {
    return this.caller.account?.terms.lane === 'private'
  }

  releaseBody(): void {
    this.#request.releaseBody?.()
  }
}
