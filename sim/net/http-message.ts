/** Wire messages of simulated HTTP, and the client's reader for a response. */
import type { HttpExchange } from '#base/io/testing/exchange.ts'
import type { ConnectionEnd } from './network.ts'

export interface ResponseHead {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
}

export type Message =
  | {
      readonly kind: 'request'
      readonly method: string
      readonly target: string
      readonly headers: Readonly<Record<string, string>>
      readonly body: Uint8Array
    }
  | { readonly kind: 'response'; readonly head: ResponseHead; readonly body: Uint8Array }
  /** Followed by `part` messages: a streamed body, or an upgraded protocol in both directions. */
  | { readonly kind: 'head'; readonly head: ResponseHead }
  | { readonly kind: 'part'; readonly bytes: Uint8Array }
  /** Flow control: the client has read this many bytes of the parts. */
  | { readonly kind: 'consumed'; readonly bytes: number }
  | { readonly kind: 'end' }

/** Nominal size of a message's headers, used to count the bytes in flight. */
export const HEAD_BYTES = 200

export interface ResponseReader {
  /** Rejects if the connection is lost before the headers arrive. */
  readonly head: Promise<ResponseHead>
  readonly read: HttpExchange['read']
}

export function readResponse(end: ConnectionEnd<Message>): ResponseReader {
  const head = Promise.withResolvers<ResponseHead>()
  head.promise.catch(() => {}) // a client that has aborted never awaits it
  const parts: Uint8Array[] = []
  let isUpgraded = false
  let isComplete = false
  let lost: { readonly cause: unknown } | undefined
  let wake = (): void => {}
  end.onLost((cause) => {
    if (isUpgraded) isComplete = true
    lost = { cause }
    head.reject(cause)
    wake()
  })
  end.onMessage((message) => {
    if (message.kind === 'response' || message.kind === 'head') head.resolve(message.head)
    if (message.kind === 'head') isUpgraded = message.head.status === 101
    if (message.kind === 'response') parts.push(message.body)
    if (message.kind === 'part') parts.push(message.bytes)
    isComplete ||= message.kind === 'response' || message.kind === 'end'
    wake()
  })
  return {
    head: head.promise,
    async read() {
      for (;;) {
        const part = parts.shift()
        if (part !== undefined && !isComplete) end.send({ kind: 'consumed', bytes: part.length }, HEAD_BYTES)
        if (part !== undefined && part.length > 0) return part
        if (part !== undefined) continue
        if (isComplete) return undefined
        if (lost !== undefined) throw lost.cause
        await new Promise<void>((resolve) => (wake = resolve))
      }
    },
  }
}
