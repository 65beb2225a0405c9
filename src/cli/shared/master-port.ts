/** Requests of operators' commands to a master's HTTP port. A master with a secret asks for a proof of it, and the command gives the proof. */
import { signRequest } from '#net/admin-auth.ts'
import { utf8 } from '#lib/bytes.ts'
import { httpRequest, type TextResponse } from './http-request.ts'

export interface MasterRequest {
  /** Sent as JSON with POST; without it the request is a GET. */
  readonly body?: object
  readonly secret: string | undefined
  readonly timeoutMs: number
}

/** Explains an answer with status 401. */
export function secretRefused(secret: string | undefined): string {
  return secret === undefined
    ? 'needs the secret of the cluster: give it with --secret-file or DROVER_SECRET'
    : 'has another secret: check --secret-file or DROVER_SECRET'
}

/** Needs the core in this thread. @throws as `httpRequest` */
export async function askMasterPort(
  url: URL,
  { body, secret, timeoutMs }: MasterRequest,
): Promise<TextResponse> {
  const method = body === undefined ? 'GET' : 'POST'
  const text = body === undefined ? undefined : JSON.stringify(body)
  const ask = (headers: Readonly<Record<string, string>>): Promise<TextResponse> =>
    httpRequest(url, { body: text, headers, timeoutMs })
  const first = await ask({})
  if (first.status !== 401 || secret === undefined) return first
  const target = `${url.pathname}${url.search}`
  const signed = { method, target, body: utf8(text ?? '') }
  const authorization = signRequest(first.headers['www-authenticate'] ?? null, secret, signed)
  return authorization === undefined ? first : ask({ authorization })
}
