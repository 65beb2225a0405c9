/**
 * Proof of the cluster's secret for single HTTP requests of operators. The host answers a request without a proof with 401 and a nonce. The
 * caller sends it again with the nonce and a MAC over nonce, method, target and body. Neither end sends the secret, and a recorded request is
 * worth nothing: each nonce counts once.
 */
import { toHex, tryFromHex, utf8 } from '#lib/bytes.ts'
import type { HttpRequest, HttpResponse } from '#io/net/http.ts'
import type { Random } from '#io/random.ts'
import { isSameProof, NONCE_BYTES, proofOf } from './handshake-codec.ts'

/** Outstanding authentication nonces. The oldest is dropped, and its operator is challenged again. */
export const NONCES_MAX = 4_096

type Signed = Pick<HttpRequest, 'method' | 'target' | 'body'>

/** @returns the refusal; undefined where the request has proved the secret, or there is none */
export type RequestGuard = (request: HttpRequest) => HttpResponse | undefined

export function createRequestGuard(secret: string | undefined, random: Random): RequestGuard {
  const given = new Set<string>()
  const giveNonce = (): string => {
    const nonce = toHex(random.bytes(NONCE_BYTES))
    if (given.size >= NONCES_MAX) given.delete(given.values().next().value as string)
    given.add(nonce)
    return nonce
  }
  return (request) => {
    if (secret === undefined) return undefined
    const [scheme, nonce = '', mac = ''] = (request.headers['authorization'] ?? '').split(' ')
    const isProof = scheme === SCHEME && given.delete(nonce)
    const proof = tryFromHex(mac)
    if (isProof && proof !== undefined && isSameProof(proof, macOf(nonce, secret, request))) return undefined
    return {
      status: 401,
      headers: { 'content-type': 'text/plain', 'www-authenticate': `${SCHEME} ${giveNonce()}` },
      body: isProof ? 'the secret is wrong' : 'prove the secret of the cluster',
    }
  }
}

/**
 * The header `authorization` for a request that was answered with 401.
 * @param challenge the header `www-authenticate` of that answer
 * @returns undefined where the host asks for another kind of proof
 */
export function proveRequest(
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
