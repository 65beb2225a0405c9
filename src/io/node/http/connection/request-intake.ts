/**
 * Reads the requests of one connection, head first and then body, and submits each to the gate. A request
 * that the parser or the gate rejects gets its error response here and never reaches the handler.
 */
import { Request } from '#io/node/http/message/request.ts'
import type { RequestHead } from '#io/node/http/message/request-head.ts'
import { Refusal, type RequestReader } from '#io/node/http/message/request-reader.ts'
import type { HttpResponse, WholeBody } from '#io/net/http.ts'
import type { AnswerWriter } from './answer-writer.ts'
import type { Deadline } from './deadline.ts'
import { GateVisits } from './gate-visits.ts'
import type { ConnectionHost } from './host.ts'
import type { ResponseSender } from './response-sender.ts'

const CONTINUE = 'HTTP/1.1 100 Continue\r\n\r\n'

/**
 * `nothing`: more bytes are needed. `skipped`: the next request may follow. `rejected`: the connection must
 * end.
 */
type Taken = 'head' | 'body' | 'nothing' | 'skipped' | 'rejected'

interface IntakeParts {
  readonly host: ConnectionHost
  readonly reader: RequestReader
  readonly writer: AnswerWriter
  readonly outbox: ResponseSender
  readonly deadline: Deadline
}

export class RequestIntake {
  /** The current request and its head. The connection clears both when it has finished with them. */
  request: Request | undefined
  head: RequestHead | undefined
  readonly #client: { readonly remote: string }
  readonly #parts: IntakeParts
  readonly #visits: GateVisits
  #onFirstRequest: (() => void) | undefined

  constructor(client: { readonly remote: string }, onFirstRequest: () => void, parts: IntakeParts) {
    this.#client = client
    this.#onFirstRequest = onFirstRequest
    this.#parts = parts
    this.#visits = new GateVisits(parts.host.gate)
  }

  takeHead(): Taken {
    const { reader, deadline, outbox } = this.#parts
    const wasInHead = reader.isInHead
    const head = reader.takeHead()
    if (head === undefined) {
      // The head's timeout starts with its first byte.
      if (!wasInHead && reader.isInHead) deadline.forHead()
      return 'nothing'
    }
    if (head instanceof Refusal) return this.#refuse(head)
    const request = new Request(head, this.#client)
    const refused = this.#visits.enter(request)
    if (refused !== undefined) return this.#turnAway(head, refused)
    this.#onFirstRequest?.()
    this.#onFirstRequest = undefined
    this.request = request
    this.head = head
    if (reader.hasBody(head)) return 'head'
    deadline.forBody()
    if (head.expectsContinue && reader.waitingBytes === 0) outbox.putText(CONTINUE)
    return 'head'
  }

  takeBody(): Taken {
    const { reader, writer } = this.#parts
    const request = this.request as Request
    const head = this.head as RequestHead
    const body = reader.takeBody(head)
    if (body instanceof Refusal) return this.#refuse(body)
    const refused = head.chunked ? this.#visits.grown(request, body?.length ?? reader.bodyBytes) : undefined
    if (refused !== undefined) {
      writer.put(refused, head, false)
      return 'rejected'
    }
    if (body === undefined) return 'nothing'
    request.body = body
    return 'body'
  }

  /** Releases all requests but the current one from the gate. Called once all responses have been sent. */
  leave(): void {
    this.#visits.leave(this.request)
  }

  /**
   * Sends the gate's error response. If the body has already arrived, skips it and keeps the connection open.
   */
  #turnAway(head: RequestHead, response: HttpResponse<WholeBody>): Taken {
    const { reader, writer, host, deadline } = this.#parts
    const stays = reader.hasBody(head) && head.keepAlive && !host.draining
    writer.put(response, head, stays)
    if (!stays) return 'rejected'
    reader.skipBody(head)
    deadline.forClient()
    return 'skipped'
  }

  #refuse(refusal: Refusal): Taken {
    this.#parts.writer.refuse(refusal)
    return 'rejected'
  }
}
