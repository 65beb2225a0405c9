/** A minimal JSON-RPC client over HTTP, for the dev cluster only. */
import { httpRequest, jsonOf } from '#cli/shared/http-request.ts'

export type JsonRpcUrl = string

const CALL_TIMEOUT_MS = 10_000

/** @throws Error with the message of the response's error object, or of the connection's */
export async function call(url: JsonRpcUrl, method: string, params: readonly unknown[]): Promise<unknown> {
  const response = await httpRequest(url, {
    body: JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }),
    timeoutMs: CALL_TIMEOUT_MS,
  })
  const body = jsonOf(response) as { result?: unknown; error?: { message: string } }
  if (body.error !== undefined) throw new Error(`${method}: ${body.error.message}`)
  return body.result
}
