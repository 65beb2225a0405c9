/** The HttpRequest that a handler receives. Rarely used properties are created lazily. */
import { Fault } from '#lib/fault.ts'
import type { HttpRequest } from '#io/net/http.ts'
import type { RequestHead } from './request-head.ts'

const NOTHING = new Uint8Array(0)

type Head = Pick<RequestHead, 'method' | 'target' | 'headers'>

export class Request implements HttpRequest {
  readonly #head: Head
  readonly #peer: Peer
  /** Set when the body has arrived. A gate sees the request before that. */
  body: Uint8Array = NOTHING
  waitedMs = 0
  #controller: AbortController | undefined
  #aborted = false

  constructor(head: Head, peer: Peer) {
    this.#head = head
    this.#peer = peer
  }

  get method(): string {
    return this.#head.method
  }
  get target(): string {
    return this.#head.target
  }
  get headers(): Readonly<Record<string, string | undefined>> {
    return this.#head.headers
  }
  get remote(): string {
    return this.#peer.remote
  }
  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController()
      if (this.#aborted) this.#controller.abort(clientDisconnected())
    }
    return this.#controller.signal
  }

  abort(): void {
    this.#aborted = true
    this.#controller?.abort(clientDisconnected())
  }
}

function clientDisconnected(): Fault {
  return new Fault('net/client-disconnected', 'client disconnected')
}

/** The remote end of the connection. */
export interface Peer {
  readonly remote: string
}
