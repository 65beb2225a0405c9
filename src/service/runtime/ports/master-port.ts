/**
 * HTTP client for a master's admin endpoints. A master that has a cluster secret responds with a challenge,
 * and the request is then repeated with a signature.
 */
import { signRequest } from '#cluster/net/admin-auth.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { httpRequest, type TextResponse } from './http-request.ts'

export interface MasterRequest {
  /** Sent as JSON with POST; without it the request is a GET. */
  readonly body?: object
  readonly secret: string | undefined
  readonly timeoutMs: number
}

/** Explains an HTTP 401 response. The text completes a sentence such as "the master at URL …". */
export function describeAuthFailure(secret: string | undefined): string {
  return secret === undefined
    ? 'requires the cluster secret: set --secret-file or DROVER_SECRET'
    : 'requires the cluster secret: set --secret-file or DROVER_SECRET to the one that it has'
}

/**
 * Sends a request to a master's HTTP port, and signs it if challenged. This thread must have called
 * `installPrebuiltWasm`, because the signature needs its hash functions.
 *
 * @throws the faults of `httpRequest`
 */
export async function sendAdminRequest(
  url: URL,
  { body, secret, timeoutMs }: MasterRequest,
): Promise<TextResponse> {
  const method = body === undefined ? 'GET' : 'POST'
  const text = body === undefined ? undefined : JSON.stringify(body)
  const send = (headers: Readonly<Record<string, string>>): Promise<TextResponse> =>
    httpRequest(url, { body: text, headers, timeoutMs })

  const first = await send({})
  if (first.status !== 401 || secret === undefined) return first

  const target = `${url.pathname}${url.search}`
  const signed = { method, target, body: utf8(text ?? '') }
  const authorization = signRequest(first.headers['www-authenticate'] ?? null, secret, signed)
  return authorization === undefined ? first : send({ authorization })
}
