/** The HttpRequest that a handler receives. Its signal is created lazily, because few handlers use it. */
import { Fault } from '#base/lib/fault.ts'
import type { HttpRequest } from '#base/io/net/http.ts'
import { releaseRead } from './retained-bytes.ts'

const NOTHING = new Uint8Array(0)

export interface RequestHead extends Pick<HttpRequest, 'method' | 'target' | 'headers'> {
  /** The length of the body, or undefined if the request does not declare it. */
  readonly length: number | undefined
}

export class Request implements HttpRequest {
  readonly method: string
  readonly target: string
  readonly headers: HttpRequest['headers']
  readonly remote: string
  /**
   * Set when the body has arrived. It is still empty when the listener's admission control sees the request.
   */
  body: Uint8Array = NOTHING
  /** How long the request has waited for admission. */
  waitedMs = 0
  #controller: AbortController | undefined
  #aborted = false

  constructor({ method, target, headers }: RequestHead, remote: string) {
    this.method = method
    this.target = target
    this.headers = headers
    this.remote = remote
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController()
      if (this.#aborted) this.#controller.abort(clientDisconnected())
    }
    return this.#controller.signal
  }

  /** Frees a large body without waiting for garbage collection. The body must not be read afterwards. */
  releaseBody(): void {
    releaseRead(this.body)
  }

  abort(): void {
    this.#aborted = true
    this.#controller?.abort(clientDisconnected())
  }
}

function clientDisconnected(): Fault {
  return new Fault('net/client-disconnected', 'client disconnected')
}
