/** A minimal JSON-RPC client for tests. */
import { postText } from './post-text.ts'

export interface JsonRpcResponse {
  readonly jsonrpc: '2.0'
  readonly id: unknown
  readonly result?: unknown
  readonly error?: { readonly code: number; readonly message: string; readonly data?: unknown }
}

export async function post(
  url: string,
  body: unknown,
  headers: Record<string, string> = {},
  signal?: AbortSignal,
): Promise<Response> {
  return fetch(url, {
    method: 'POST',
    ...(signal && { signal }),
    headers: { 'content-type': 'application/json', ...headers },
    body: typeof body === 'string' ? body : JSON.stringify(body),
  })
}

/** Sends one call and returns its response, which may be an error. */
export async function rpcCall(
  url: string,
  method: string,
  params: readonly unknown[],
  signal?: AbortSignal,
): Promise<JsonRpcResponse> {
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
  return JSON.parse(await postText(url, body, { signal })) as JsonRpcResponse
}

/**
 * Sends one call and returns its result.
 *
 * @throws if the response is an error
 */
export async function result(url: string, method: string, params: readonly unknown[] = []): Promise<unknown> {
  const { result: value, error } = await rpcCall(url, method, params)
  if (error !== undefined) throw new Error(`${method}: ${error.code} ${error.message}`)
  return value
}

/** Sends many calls in batches of at most `size`. Returns the results in order. */
export async function resultsOf(
  url: string,
  calls: readonly (readonly [method: string, params: readonly unknown[]])[],
  size = 500,
): Promise<unknown[]> {
  const out: unknown[] = []
  for (let at = 0; at < calls.length; at += size) {
    const batch = calls
      .slice(at, at + size)
      .map(([method, params], id) => ({ jsonrpc: '2.0', id, method, params }))
    const responses = JSON.parse(await postText(url, JSON.stringify(batch))) as JsonRpcResponse[]
    if (!Array.isArray(responses)) throw new Error(`a batch was rejected: ${JSON.stringify(responses)}`)
    const byId = new Map(responses.map((one) => [one.id, one]))
    for (const { id, method } of batch) {
      const one = byId.get(id)
      if (one === undefined || one.error !== undefined) throw new Error(`${method}: ${JSON.stringify(one)}`)
      out.push(one.result)
    }
  }
  return out
}
