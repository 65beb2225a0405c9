/** JSON Web Tokens for Engine API authentication (RFC 7519; execution-apis, engine/authentication). */
import { createHmac } from 'node:crypto'

/**
 * Creates an HS256 token with an `iat` claim.
 *
 * @param secret the 32 bytes shared with the node
 */
export function jsonWebToken(secret: Uint8Array, issuedAtSeconds: number): string {
  const part = (value: object): string => Buffer.from(JSON.stringify(value)).toString('base64url')
  const signed = `${part({ alg: 'HS256', typ: 'JWT' })}.${part({ iat: issuedAtSeconds })}`
  return `${signed}.${createHmac('sha256', secret).update(signed).digest('base64url')}`
}
