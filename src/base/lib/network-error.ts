/** Describes errors of sockets, DNS and TLS in words that an operator can act on. */
import { Fault, messageOf } from './fault.ts'

export const DNS_ERRNO = /^(ENOTFOUND|EAI_\w+)$/
const REASONS: readonly (readonly [code: RegExp, reason: string])[] = [
  [/^ECONNREFUSED$/, 'connection refused'],
  [/^(ECONNRESET|EPIPE)$/, 'connection closed by the peer'],
  [/^ETIMEDOUT$/, 'connection timed out'],
  [/^E(HOST|NET)UNREACH$/, 'no route to host'],
  [DNS_ERRNO, 'DNS lookup failed'],
  [/^EADDRNOTAVAIL$/, 'this machine has no such address'],
  [/^HPE_/, 'the response is not HTTP'],
  [/^(EPROTO$|ERR_SSL_)/, 'TLS handshake failed; the server may not use TLS'],
]
const CERTIFICATE_CODE = /CERT|^UNABLE_TO_VERIFY_LEAF_SIGNATURE$/

/**
 * Returns the reason why a network operation failed, such as `connection refused (ECONNREFUSED)`.
 * An error that it does not recognize keeps its own message.
 */
export function networkReason(error: unknown): string {
  if (error instanceof Fault || !(error instanceof Error)) return messageOf(error)

  // Describe the first attempt: Node tries every address of a host name, and then throws an AggregateError
  // with an empty message.
  if (error instanceof AggregateError && error.errors.length > 0) return networkReason(error.errors[0])

  const code = 'code' in error ? String(error.code) : ''
  if (CERTIFICATE_CODE.test(code)) return `TLS certificate rejected: ${error.message} (${code})`
  const reason = REASONS.find(([pattern]) => pattern.test(code))?.[1]
  return reason === undefined ? error.message : `${reason} (${code})`
}

/** Returns the remedy for an error message if DNS has failed, rather than the service behind the name. */
export function dnsRemedy(message: string): string | undefined {
  if (isDnsOutage(message)) return "check the DNS server, the path to it, and this machine's /etc/resolv.conf"
  return message.includes('ENOTFOUND') ? 'correct the address, or add the name to DNS' : undefined
}

/**
 * Returns true if an error message shows that the DNS server is failing or does not respond. An unknown name
 * does not count.
 */
export function isDnsOutage(message: string | null): boolean {
  return message?.includes('EAI_AGAIN') === true
}

/** Returns the code of the system error behind a Fault, such as `ECONNRESET`, or an empty string. */
export function errnoOf(error: unknown): string {
  if (error instanceof Fault) return errnoOf(error.cause)
  if (error instanceof AggregateError) return errnoOf(error.errors[0])
  return error instanceof Error && 'code' in error ? String(error.code) : ''
}
