/**
 * Token authentication for the dashboard.
 *
 * Programs send the token with each request (`Authorization: Bearer`). A browser submits it once in a form
 * and receives a cookie. The cookie is derived from the token, so the dashboard stores no sessions, and
 * changing the token logs everyone out.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { toHex, utf8 } from '#base/lib/bytes.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import type { HttpRequest, HttpResponse } from '#base/io/net/http.ts'
import { isSameProof } from '#cluster/net/handshake-codec.ts'

const COOKIE = 'drover-dashboard'
const DAY_SECONDS = 86_400

/** Authenticates a request. @returns undefined if the request may proceed, otherwise the response to send */
export type Login = (request: HttpRequest) => HttpResponse | undefined

export function createLogin(token: string): Login {
  const tokenDigest = digestOf(token)
  const cookieValue = toHex(digestOf(`${COOKIE} ${token}`))
  const isToken = (given: string | undefined): boolean =>
    given !== undefined && isSameProof(digestOf(given), tokenDigest)

  return (request) => {
    const { headers, method, target } = request
    if (method === 'POST' && target === '/login') {
      if (!isToken(tokenFromForm(request.body))) return form('Invalid token.')
      return redirect(
        `${COOKIE}=${cookieValue}; Max-Age=${30 * DAY_SECONDS}; Path=/; HttpOnly; Secure; SameSite=Strict`,
      )
    }

    // Any other request needs either the cookie or the bearer token.
    const cookies = (headers['cookie'] ?? '').split(';').map((each) => each.trim())
    const given = cookies.find((each) => each.startsWith(`${COOKIE}=`))?.slice(COOKIE.length + 1)
    if (given !== undefined && isSameProof(digestOf(given), digestOf(cookieValue))) return undefined
    if (isToken(/^Bearer (.+)$/i.exec(headers['authorization'] ?? '')?.[1])) return undefined
    return form('')
  }
}

function digestOf(text: string): Uint8Array {
  return keccak256(utf8(text))
}

/** Extracts the token from the body of the login form. */
function tokenFromForm(body: Uint8Array): string | undefined {
  const value = /^token=([^&]*)$/.exec(decodeUtf8Lossy(body))?.[1]
  try {
    return value && decodeURIComponent(value.replaceAll('+', ' ')).trim()
  } catch {
    return undefined // invalid percent-encoding
  }
}

function redirect(cookie: string): HttpResponse {
  return { status: 303, headers: { location: '/', 'set-cookie': cookie }, body: '' }
}

function form(errorText: string): HttpResponse {
  const body = `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark"><title>Drover</title><h1>Drover</h1>
<form method="post" action="/login"><label>Token <input name="token" type="password" autofocus required></label>
<button>Open</button></form><p role="alert">${errorText}</p></html>`
  return { status: 401, headers: { 'content-type': 'text/html; charset=utf-8' }, body }
}
