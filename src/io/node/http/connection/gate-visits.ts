/**
 * Tracks the requests of one connection that the gate has admitted and not yet released. The last one may
 * still be in progress.
 */
import type { HttpGate, HttpResponse, WholeBody } from '#io/net/http.ts'
import type { Request } from '#io/node/http/message/request.ts'

export class GateVisits {
  readonly #gate: HttpGate | undefined
  readonly #inside: Request[] = []

  constructor(gate: HttpGate | undefined) {
    this.#gate = gate
  }

  /** Submits a request to the gate. Returns the error response if the gate rejects it. */
  enter(request: Request): HttpResponse<WholeBody> | undefined {
    const refused = this.#gate?.enter(request)
    if (refused === undefined && this.#gate !== undefined) this.#inside.push(request)
    return refused
  }

  /** Reports the growth of a chunked body. Returns the error response if the gate rejects it. */
  grown(request: Request, bodyBytes: number): HttpResponse<WholeBody> | undefined {
    return this.#gate?.grown?.(request, bodyBytes)
  }

  /**
   * Releases the requests once all their responses have been sent.
   *
   * @param open the request in progress, which stays admitted
   */
  leave(open: Request | undefined): void {
    const inside = this.#inside
    const stays = open !== undefined && inside.at(-1) === open ? inside.pop() : undefined
    while (inside.length > 0) this.#gate?.left(inside.pop() as Request)
    if (stays !== undefined) inside.push(stays)
  }
}
