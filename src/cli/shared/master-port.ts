/** Requests of operators' commands to a master's HTTP port. A master with a secret asks for a proof of it, and the command gives the proof. */
import { signRequest } from '#net/admin-auth.ts'
import { utf8 } from '#lib/bytes.ts'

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

/** Needs the core in this thread. @throws what `fetch` throws */
export async function askMasterPort(url: URL, { body, secret, timeoutMs }: MasterRequest): Promise<Response> {
  const method = body === undefined ? 'GET' : 'POST'
  const text = body === undefined ? undefined : JSON.stringify(body)
  const signal = AbortSignal.timeout(timeoutMs)
  const ask = (more: Readonly<Record<string, string>>): Promise<Response> => {
    const headers = { 'content-type': 'application/json', ...more }
    return fetch(url, { method, headers, signal, ...(text !== undefined && { body: text }) })
  }
  const first = await ask({})
  if (first.status !== 401 || secret === undefined) return first
  const target = `${url.pathname}${url.search}`
  const signed = { method, target, body: utf8(text ?? '') }
  const authorization = signRequest(first.headers.get('www-authenticate'), secret, signed)
  return authorization === undefined ? first : ask({ authorization })
}
