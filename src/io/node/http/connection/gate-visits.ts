/** The requests of one connection that the gate let in and that have not left. The last one may still be in hand. */
import type { HttpGate, HttpResponse, WholeBody } from '#io/net/http.ts'
import type { Request } from '#io/node/http/message/request.ts'

export class GateVisits {
  readonly #gate: HttpGate | undefined
  readonly #inside: Request[] = []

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
    const inside = this.#inside
    const stays = open !== undefined && inside.at(-1) === open ? inside.pop() : undefined
    while (inside.length > 0) this.#gate?.left(inside.pop() as Request)
    if (stays !== undefined) inside.push(stays)
  }
}
