/**
 * Distributed tracing on the link server: records a span for each request that carries its gateway's
 * `traceparent`.
 */
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import type { Tracer } from '#base/telemetry/tracing/tracer.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { LinkRequest } from '#cluster/link/codec/link.ts'
import type { LinkHandlerResult, LinkHandler } from './server-deps.ts'

/** Only this many leading bytes are searched for the method name. */
const SCAN_BYTES_MAX = 4_096

/**
 * Returns the span name for a JSON-RPC body: the method of a single call, `batch`, or `other`. Unknown
 * methods map to `other`, because callers could invent any number of names.
 */
export function spanNameOf(body: Uint8Array): string {
  const text = decodeUtf8Lossy(body.subarray(0, SCAN_BYTES_MAX)).trimStart()
  if (text.startsWith('[')) return 'batch'
  const method = /"method"\s*:\s*"(\w+)"/.exec(text)?.[1] ?? ''
  return methodOf(method) === undefined ? 'other' : method
}

/**
 * Starts a span for the request and wraps `handler` to end it on completion. Returns `handler` itself if the
 * request is not traced.
 */
export function traced<Head>(
  handler: LinkHandler<Head>,
  { traceparent, body: requestBody }: Pick<LinkRequest, 'traceparent' | 'body'>,
  tracer: Tracer | undefined,
): LinkHandler<Head> {
  const span = traceparent === undefined ? undefined : tracer?.begin(traceparent)
  if (span === undefined) return handler

  // Read the name now, because the connection reuses the body's buffer once the handler has returned.
  const name = spanNameOf(requestBody)
  const end = (failure?: string): void => span.end({ name, failure, attributes: { 'rpc.system': 'jsonrpc' } })
  const onResult = (result: LinkHandlerResult): LinkHandlerResult => {
    end('kind' in result ? result.kind : undefined)
    return result
  }
  const failed = (error: unknown): never => {
    end('failed')
    throw error
  }

  return (body, context) => {
    try {
      const result = handler(body, context)
      return result instanceof Promise ? result.then(onResult, failed) : onResult(result)
    } catch (error) {
      return failed(error)
    }
  }
}
