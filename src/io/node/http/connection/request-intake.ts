/**
 * Reads the requests of one connection, head first and then body, and submits each to the gate. A request
 * that the parser or the gate rejects gets its error response here and never reaches the handler.
 */
import { Request } from '#io/node/http/message/request.ts'
import type { RequestHead } from '#io/node/http/message/request-head.ts'
import { Rejection, type RequestReader } from '#io/node/http/message/request-reader.ts'
import type { HttpResponse, BufferedBody, GateWait, HttpGate } from '#io/net/http.ts'
import type { ResponseWriter } from './response-writer.ts'
import type { Deadline } from './deadline.ts'
import type { ConnectionHost } from './host.ts'
import type { ResponseSender } from './response-sender.ts'

const CONTINUE = 'HTTP/1.1 100 Continue\r\n\r\n'

/**
 * `nothing`: more bytes are needed. `skipped`: the next request may follow. `rejected`: the connection must
 * end. `http2`: the client has chosen that protocol. A wait: pass its result to `endWait`.
 */
type IntakeStep = 'head' | 'body' | 'nothing' | 'skipped' | 'rejected' | 'http2' | GateWait

interface IntakeDeps {
  readonly host: ConnectionHost
  readonly reader: RequestReader
  readonly writer: ResponseWriter
  readonly outbox: ResponseSender
  readonly deadline: Deadline
}

export class RequestIntake {
  /** The current request and its head. The connection clears both when it has finished with them. */
  request: Request | undefined
  head: RequestHead | undefined
  readonly #client: { readonly remote: string }
  readonly #deps: IntakeDeps
  readonly #admitted: AdmittedRequests
  #onFirstRequest: (() => void) | undefined
  /** A chunked body that was complete when the gate made it wait. */
  #waitingBody: Uint8Array | undefined
  #isBodyShown = false

  constructor(client: { readonly remote: string }, onFirstRequest: () => void, deps: IntakeDeps) {
    this.#client = client
    this.#onFirstRequest = onFirstRequest
    this.#deps = deps
    this.#admitted = new AdmittedRequests(deps.host.gate)
  }

  takeHead(): IntakeStep {
    const { reader, writer, deadline } = this.#deps
    const wasInHead = reader.isInHead
    const head = reader.takeHead()
    if (head === undefined) {
      // The head's timeout starts with its first byte.
      if (!wasInHead && reader.isInHead) deadline.forHead()
      return 'nothing'
    }
    if (head === 'http2') return head
    writer.origin = head instanceof Rejection ? head.origin : head.headers['origin']
    if (head instanceof Rejection) return this.#reject(head)
    const request = new Request(head, this.#client)
    const gateResponse = this.#admitted.enter(request)
    if (gateResponse !== undefined && !(gateResponse instanceof Promise))
      return this.#rejectAtGate(head, gateResponse)
    this.#onFirstRequest?.()
    this.#onFirstRequest = undefined
    this.request = request
    this.head = head
    if (gateResponse !== undefined) return gateResponse
    if (!reader.hasBody(head)) this.#expectBody(head)
    return 'head'
  }

  /** Shows the gate the body of the waiting request, once it has arrived. */
  showBody(): void {
    const body = this.#isBodyShown ? undefined : this.#deps.reader.peekBody(this.head as RequestHead)
    if (body === undefined) return
    this.#isBodyShown = true
    this.#deps.host.gate?.arrived?.(this.request as Request, body)
  }

  /** Applies the result of a wait at the gate. Returns false if the connection must end. */
  endWait(result: Awaited<GateWait>): boolean {
    const head = this.head as RequestHead
    this.#isBodyShown = false
    if (typeof result !== 'number') {
      this.#deps.writer.put(result, head, false)
      return false
    }
    ;(this.request as Request).waitedMs = result
    this.#expectBody(head)
    return true
  }

  #expectBody(head: RequestHead): void {
    const { reader, deadline, outbox } = this.#deps
    const hasStarted = reader.unparsedBytes > 0 || reader.bodyBytes > 0 || this.#waitingBody !== undefined
    deadline.forBody()
    if (head.expectsContinue && !hasStarted) outbox.putText(CONTINUE)
  }

  takeBody(): IntakeStep {
    const { reader, writer } = this.#deps
    const request = this.request as Request
    const head = this.head as RequestHead
    const body = this.#waitingBody ?? reader.takeBody(head)
    this.#waitingBody = undefined
    if (body instanceof Rejection) return this.#reject(body)
    const gateResponse = head.chunked
      ? this.#admitted.grown(request, body?.length ?? reader.bodyBytes)
      : undefined
    if (gateResponse instanceof Promise) {
      this.#waitingBody = body
      return gateResponse
    }
    if (gateResponse !== undefined) {
      writer.put(gateResponse, head, false)
      return 'rejected'
    }
    if (body === undefined) return 'nothing'
    request.body = body
    return 'body'
  }

  /** Releases all requests but the current one from the gate. Called once all responses have been sent. */
  leave(): void {
    this.#admitted.leave(this.request)
  }

  /**
   * Sends the gate's error response. If the body has already arrived, skips it and keeps the connection open.
   */
  #rejectAtGate(head: RequestHead, response: HttpResponse<BufferedBody>): IntakeStep {
    const { reader, writer, host, deadline } = this.#deps
    const keepAlive = reader.hasBody(head) && head.keepAlive && !host.draining
    writer.put(response, head, keepAlive)
    if (!keepAlive) return 'rejected'
    reader.skipBody(head)
    deadline.forClient()
    return 'skipped'
  }

  #reject(rejection: Rejection): IntakeStep {
    this.#deps.writer.reject(rejection)
    return 'rejected'
  }
}

/**
 * Tracks the requests of one connection that the gate has admitted and not yet released. The last one may
 * still be in progress.
 */
class AdmittedRequests {
  readonly #gate: HttpGate | undefined
  readonly #admitted: Request[] = []

  constructor(gate: HttpGate | undefined) {
    this.#gate = gate
  }

  /** Submits a request to the gate. Returns the error response if the gate rejects it. */
  enter(request: Request): ReturnType<HttpGate['enter']> {
    if (this.#gate === undefined) return undefined
    const verdict = this.#gate.enter(request)
    if (verdict === undefined || verdict instanceof Promise) this.#admitted.push(request)
    return verdict
  }

  /** Reports the growth of a chunked body. Returns the error response if the gate rejects it. */
  grown(request: Request, bodyBytes: number): ReturnType<HttpGate['enter']> {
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
