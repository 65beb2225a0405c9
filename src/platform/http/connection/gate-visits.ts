/** The requests of one connection that the gate let in and that have not left. The last one may still be in hand. */
import type { HttpGate, HttpResponse, WholeBody } from '#ports/net/http.ts'
import type { Request } from '#platform/http/message/request.ts'

export class GateVisits {
  readonly #gate: HttpGate | undefined
  #inside: Request[] = []

  constructor(gate: HttpGate | undefined) {
    this.#gate = gate
  }

  /** @returns the refusal */
  enter(request: Request): HttpResponse<WholeBody> | undefined {
    const refused = this.#gate?.enter(request)
    if (refused === undefined && this.#gate !== undefined) this.#inside.push(request)
    return refused
  }

  /** @returns the refusal of a body without a length */
  grown(request: Request, bodyBytes: number): HttpResponse<WholeBody> | undefined {
    return this.#gate?.grown?.(request, bodyBytes)
  }

  /** The client has taken all answers. @param open the request in hand, which stays */
  leave(open: Request | undefined): void {
    if (this.#inside.length === 0) return
    const left = this.#inside
    this.#inside = open === undefined ? [] : [open]
    for (const request of left) if (request !== open) this.#gate?.left(request)
  }
}
