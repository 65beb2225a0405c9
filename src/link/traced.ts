/**
 * Distributed tracing on the link server: records a span for each request that carries its gateway's
 * `traceparent`.
 */
import { goText } from '#lib/go-text.ts'
import type { Tracer } from '#telemetry/tracing/tracer.ts'
import { methodOf } from '#rpc/method-table.ts'
import type { LinkRequest } from '#link/codec/link.ts'
import type { Answered, Answering } from './server-deps.ts'

/** Only this many leading bytes are searched for the method name. */
const LOOKED_AT_BYTES = 4_096

/**
 * Returns the span name for a JSON-RPC body: the method of a single call, `batch`, or `other`. Unknown
 * methods map to `other`, because callers could invent any number of names.
 */
export function nameOf(body: Uint8Array): string {
  const text = goText(body.subarray(0, LOOKED_AT_BYTES)).trimStart()
  if (text.startsWith('[')) return 'batch'
  const method = /"method"\s*:\s*"(\w+)"/.exec(text)?.[1] ?? ''
  return methodOf(method) === undefined ? 'other' : method
}

/**
 * Starts a span for the request and wraps `handler` to end it on completion. Returns `handler` itself if the
 * request is not traced.
 */
export function traced<Head>(
  answering: Answering<Head>,
  { traceparent, body: asked }: Pick<LinkRequest, 'traceparent' | 'body'>,
  tracer: Tracer | undefined,
): Answering<Head> {
  const span = traceparent === undefined ? undefined : tracer?.begin(traceparent)
  if (span === undefined) return answering
  const name = nameOf(asked) // the body is borrowed, so read it now
  const end = (failure?: string): void => span.end({ name, failure, attributes: { 'rpc.system': 'jsonrpc' } })
  const answered = (answer: Answered): Answered => {
    end('kind' in answer ? answer.kind : undefined)
    return answer
  }
  const failed = (thrown: unknown): never => {
    end('failed')
    throw thrown
  }
  return (body, context) => {
    try {
      const answer = answering(body, context)
      return answer instanceof Promise ? answer.then(answered, failed) : answered(answer)
    } catch (thrown) {
      return failed(thrown)
    }
  }
}
