/**
 * Challenge-response authentication of operators' HTTP requests with the cluster secret.
 *
 * The server responds to an unauthenticated request with 401 and a nonce. The caller repeats the request with
 * the nonce and a MAC over the nonce, method, target and body. Neither end sends the secret, and each nonce
 * is valid only once, so a recorded request cannot be replayed.
 */
import { toHex, tryFromHex, utf8 } from '#base/lib/bytes.ts'
import type { HttpRequest, HttpResponse } from '#base/io/net/http.ts'
import type { Random } from '#base/io/random.ts'
import { isSameProof, NONCE_BYTES, proofOf, secretsIn } from './handshake-codec.ts'

/**
 * Limit on the nonces that were issued and not yet used. At the limit the oldest is dropped, and its operator
 * is challenged again.
 */
export const NONCES_MAX = 4_096

type Signed = Pick<HttpRequest, 'method' | 'target' | 'body'>

/**
 * Authenticates a request. Returns a 401 response, or undefined if the request is authentic or no secret is
 * configured.
 */
export type RequestGuard = (request: HttpRequest) => HttpResponse | undefined

/**
 * Creates a guard that issues nonces and verifies the MACs of requests. Without a secret it admits every
 * request.
 */
export function createRequestGuard(secret: string | undefined, random: Random): RequestGuard {
  const issued = new Set<string>()
  const issueNonce = (): string => {
    const nonce = toHex(random.bytes(NONCE_BYTES))
    if (issued.size >= NONCES_MAX) issued.delete(issued.values().next().value as string)
    issued.add(nonce)
    return nonce
  }

  return (request) => {
    if (secret === undefined) return undefined

    // Consume the nonce whether or not the MAC is right, so that each nonce allows one attempt. While the
    // secret is being rotated it has several lines, and a MAC with any of them is accepted.
    const [scheme, nonce = '', mac = ''] = (request.headers['authorization'] ?? '').split(' ')
    const hasValidNonce = scheme === SCHEME && issued.delete(nonce)
    const proof = tryFromHex(mac)
    const isAuthentic =
      hasValidNonce &&
      proof &&
      secretsIn(secret).some((one) => isSameProof(proof, macOf(nonce, one, request)))
    if (isAuthentic) return undefined

    return {
      status: 401,
      headers: { 'content-type': 'text/plain', 'www-authenticate': `${SCHEME} ${issueNonce()}` },
      body: hasValidNonce ? 'the secret is wrong' : 'authentication with the cluster secret is required',
    }
  }
}

/**
 * Computes the `authorization` header with which to repeat a request after a 401.
 *
 * @param challenge the `www-authenticate` header of that response
 * @returns undefined if the server requests a different authentication scheme
 */
export function signRequest(
  challenge: string | null | undefined,
  secret: string,
  request: Signed,
): string | undefined {
  const [scheme, nonce] = (challenge ?? '').split(' ')
  if (scheme !== SCHEME || nonce === undefined) return undefined
  return `${SCHEME} ${nonce} ${toHex(macOf(nonce, secret, request))}`
}

const SCHEME = 'Drover'

function macOf(nonce: string, secret: string, { method, target, body }: Signed): Uint8Array {
  return proofOf('operator', secret, [utf8(`${nonce} ${method} ${target}\n`), body])
}
