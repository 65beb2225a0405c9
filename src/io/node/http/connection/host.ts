/** The part that all connections of one listener share. */
import type { HeadReader } from '#io/node/http/message/head-reader.ts'
import type { ReaderLimits } from '#io/node/http/message/request-reader.ts'
import type { ResponseHeadWriter } from '#io/node/http/message/response-head.ts'
import type { Turns } from '#io/node/http/message/turns.ts'
import type { HttpGate, HttpHandler, HttpResponse, HttpUpgrade } from '#io/net/http.ts'

export interface ConnectionHost {
  readonly handler: HttpHandler<HttpAnswer>
  readonly gate: HttpGate | undefined
  readonly limits: ReaderLimits
  readonly turns: Turns
  readonly readHead: HeadReader
  readonly writeHead: ResponseHeadWriter
  /** Monotonic. The sweep moves it: a deadline is late by at most one sweep, and no request reads a clock. */
  nowMs: number
  dateSeconds: number
  /** The listener closes: each answer is the last of its connection. */
  draining: boolean
  /** Left for the bytes that follow refusals. */
  droppableBytes: number
  onBroken(cause: unknown): void
  onHeld(changeBytes: number): void
  onUnread(changeBytes: number): void
}

export type HttpAnswer = HttpResponse | HttpUpgrade
