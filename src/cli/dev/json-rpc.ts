/** A minimal JSON-RPC client over HTTP, for the dev cluster only. */
import { httpRequest, jsonOf } from '#service/runtime/ports/http-request.ts'

export type JsonRpcUrl = string

const CALL_TIMEOUT_MS = 10_000

/**
 * Sends one JSON-RPC request and returns its result.
 *
 * @throws Error if the request fails or the response contains an error
 */
export async function call(url: JsonRpcUrl, method: string, params: readonly unknown[]): Promise<unknown> {
  const response = await httpRequest(url, {
    body: JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }),
    timeoutMs: CALL_TIMEOUT_MS,
  })
  const body = jsonOf(response) as { result?: unknown; error?: { message: string } }
  if (body.error !== undefined) throw new Error(`${method}: ${body.error.message}`)
  return body.result
}
