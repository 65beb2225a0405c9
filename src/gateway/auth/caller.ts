/** Where a request has its API key and its id, and the request as the rest of the gateway sees it. */
import { ANONYMOUS, KEY_TEXT } from '#control/client/api-keys.ts'
import type { HttpHead, HttpRequest } from '#io/net/http.ts'
import type { Account } from './account.ts'

const REQUEST_ID = /^[\w.:=/+-]{1,128}$/

export interface Caller {
  /** The caller's address, resolved through trusted proxies. */
  readonly address: string
  /** Undefined for an unknown key, and if the gateway has no keys. */
  readonly account: Account | undefined
  /** Without the key. */
  readonly path: string
}

/** The path wins, then X-Api-Key: a proxy may use Authorization for a login of its own. */
export function keyIn({ target, headers }: HttpHead): {
  readonly key: string | undefined
  readonly path: string
} {
  const path = pathOf(target)
  const word = path.slice(1, path.endsWith('/') ? -1 : undefined)
  if (KEY_TEXT.test(word)) return { key: word, path: '/' }
  return { key: headers['x-api-key'] ?? /^bearer +(\S+)$/i.exec(headers['authorization'] ?? '')?.[1], path }
}

export function pathOf(target: string): string {
  return target.includes('?') ? target.slice(0, target.indexOf('?')) : target
}

export function requestIdIn({ headers }: HttpHead): string | undefined {
  const id = headers['x-request-id']
  return id !== undefined && REQUEST_ID.test(id) ? id : undefined
}

/** All addresses that use one key are one client to the limits behind the guard. */
export function remoteOf({ remote }: HttpHead, account: Account | undefined): string {
  return account === undefined || account.name === ANONYMOUS ? remote : `key ${account.name}`
}

export class Admitted implements HttpRequest {
  readonly method: string
  readonly target = '/'
  readonly headers: HttpRequest['headers']
  readonly body: Uint8Array
  readonly remote: string
  readonly caller: Caller
  readonly id: string | undefined
  readonly #request: HttpRequest

  constructor(request: HttpRequest, caller: Caller, id: string | undefined) {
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
  get isPrivate(): boolean {
    return this.caller.account?.terms.lane === 'private'
  }
}
