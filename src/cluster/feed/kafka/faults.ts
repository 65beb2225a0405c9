/** Converts the errors of Kafka and of its client library to Faults. */
import type { ResponseError } from '@platformatic/kafka'
import { Fault, messageOf } from '#base/lib/fault.ts'

/** Error codes of Node and OpenSSL for a rejected certificate. */
const CERTIFICATE = /^ERR_TLS_CERT_|^CERT_|SELF_SIGNED_CERT|^UNABLE_TO_(?:GET_ISSUER|VERIFY)/

/** Converts an error to a Fault. `where` names the brokers, and `what` describes the request. */
export function faultOf(error: unknown, where: string, what: string): Fault {
  if (error instanceof Fault) return error

  const codes = kafkaCodes(error)
  const detail = { brokers: where, codes }
  const cause = { cause: error }

  if (codes.includes('OFFSET_OUT_OF_RANGE')) {
    const message = `the feed at ${where} does not have the requested position: ${what}`
    return new Fault('feed/too-old', message, detail, cause)
  }

  const isUnknownUser =
    codes.includes('PLT_KFK_AUTHENTICATION') || codes.some((code) => code.startsWith('SASL_'))
  if (isUnknownUser || codes.some((code) => code.endsWith('AUTHORIZATION_FAILED'))) {
    const message = isUnknownUser
      ? `the brokers at ${where} rejected the credentials: check --kafka-sasl, --kafka-user and the password`
      : `the brokers at ${where} denied permission to ${what} (${codes.join(', ')})`
    return new Fault('feed/rejected', message, detail, cause)
  }

  if (codes.some((code) => CERTIFICATE.test(code))) {
    const message = `the certificate of the brokers at ${where} is not accepted: ${reasonOf(error)}: check --kafka-ca and the names in the certificate`
    return new Fault('feed/rejected', message, detail, cause)
  }

  const message = `the feed at ${where} cannot be reached: ${what}: ${reasonOf(error)}`
  return new Fault('feed/lost', message, detail, cause)
}

/**
 * Converts the error of an append to a Fault. Unless the broker has clearly refused the records, the code is
 * `feed/append-unknown`, because they may have been written.
 */
export function appendFault(error: unknown, where: string): Fault {
  const codes = kafkaCodes(error)
  if (codes.includes('MESSAGE_TOO_LARGE') || codes.includes('RECORD_LIST_TOO_LARGE'))
    return new Fault(
      'feed/record-too-large',
      `record is too large for the topic at ${where}: its max.message.bytes was changed`,
      { brokers: where },
      { cause: error },
    )

  const fault = faultOf(error, where, 'append')
  if (fault.code === 'feed/rejected') return fault
  return new Fault(
    'feed/append-unknown',
    `an append to the feed at ${where} may or may not have been written: ${reasonOf(error)}`,
    { brokers: where, codes },
    { cause: error },
  )
}

/** Collects the Kafka and client library error codes from an error and all errors nested in it. */
export function kafkaCodes(error: unknown): string[] {
  const { apiId, code, errors, cause } = (error ?? {}) as Partial<ResponseError> & { apiId?: unknown }
  const own = [apiId, code].filter((one): one is string => typeof one === 'string')
  const inner: unknown[] = Array.isArray(errors) ? [...errors] : []
  if (cause !== undefined) inner.push(cause)
  return [...own, ...inner.flatMap(kafkaCodes)]
}

/** Returns the innermost error messages. The outer ones only report that something failed. */
export function reasonOf(error: unknown): string {
  const { errors, cause } = (error ?? {}) as { errors?: unknown[]; cause?: unknown }
  if (Array.isArray(errors) && errors.length > 0) return [...new Set(errors.map(reasonOf))].join('; ')
  return cause instanceof Error ? reasonOf(cause) : messageOf(error)
}
