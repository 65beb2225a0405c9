/**
 * Tracks the requests of one connection that the gate has admitted and not yet released. The last one may
 * still be in progress.
 */
import type { HttpGate, HttpResponse, BufferedBody } from '#io/net/http.ts'
import type { Request } from '#io/node/http/message/request.ts'

export class AdmittedRequests {
  readonly #gate: HttpGate | undefined
  readonly #admitted: Request[] = []

  constructor(gate: HttpGate | undefined) {
    this.#gate = gate
  }

  /** Submits a request to the gate. Returns the error response if the gate rejects it. */
  enter(request: Request): HttpResponse<BufferedBody> | undefined {
    const rejection = this.#gate?.enter(request)
    if (rejection === undefined && this.#gate !== undefined) this.#admitted.push(request)
    return rejection
  }

  /** Reports the growth of a chunked body. Returns the error response if the gate rejects it. */
  grown(request: Request, bodyBytes: number): HttpResponse<BufferedBody> | undefined {
    return this.#gate?.grown?.(request, bodyBytes)
  }

  /**
   * Releases the requests once all their responses have been sent.
   *
   * @param open the request in progress, which stays admitted
   */
  leave(open: Request | undefined): void {
    const admitted = this.#admitted
    const stays = open !== undefined && admitted.at(-1) === open ? admitted.pop() : undefined
    while (admitted.length > 0) this.#gate?.left(admitted.pop() as Request)
    if (stays !== undefined) admitted.push(stays)
  }
}
