/** Converts the errors of Kafka and of its client library to Faults. */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'

/** Error codes of Node and OpenSSL for a rejected certificate. */
const CERTIFICATE = /^ERR_TLS_CERT_|^CERT_|SELF_SIGNED_CERT|^UNABLE_TO_(?:GET_ISSUER|VERIFY)/
/** Error codes of OpenSSL for the alerts with which a server rejects a client's certificate, or its lack. */
const CLIENT_CERTIFICATE = /^ERR_SSL_.*ALERT_.*(?:CERTIFICATE|UNKNOWN_CA)/

/** Marks the error of a request with the ACL operation that the request needs, for `faultOf` to name. */
export function withOperation(error: Error, aclOperation: string): Error {
  return Object.assign(error, { aclOperation })
}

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

  // Pass on the rejection by one of several brokers, or by the issuer of tokens, because it has the remedy.
  const rejection = nested(error).find((one) => faultCode(one) === 'feed/rejected')
  if (rejection instanceof Fault) return rejection

  if (isAuthenticationFailure(error)) {
    const message = `the brokers at ${where} rejected the credentials (${reasonOf(error)}): check --kafka-sasl, --kafka-user and the password`
    return new Fault('feed/rejected', message, detail, cause)
  }

  if (codes.some((code) => code.endsWith('AUTHORIZATION_FAILED'))) {
    const operation = nested(error).find(({ aclOperation }) => aclOperation !== undefined)?.aclOperation
    const message = `the brokers at ${where} denied permission to ${what}: allow this user the operation ${operation} on the topic`
    return new Fault('feed/rejected', message, detail, cause)
  }

  const alert = codes.find((code) => CLIENT_CERTIFICATE.test(code))
  if (alert !== undefined) {
    const message = `the brokers at ${where} require a client certificate that they trust (${alert}): add it and its key to --kafka-ca`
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
export function appendFault(error: unknown, where: string, topic: string): Fault {
  const codes = kafkaCodes(error)
  if (codes.includes('MESSAGE_TOO_LARGE') || codes.includes('RECORD_LIST_TOO_LARGE'))
    return new Fault(
      'feed/record-too-large',
      `record is too large for the topic at ${where}: its max.message.bytes was changed`,
      { brokers: where },
      { cause: error },
    )

  const fault = faultOf(error, where, `append to topic ${topic}`)
  if (fault.code === 'feed/rejected') return fault
  return new Fault(
    'feed/append-unknown',
    `an append to the feed at ${where} may or may not have been written: ${reasonOf(error)}`,
    { brokers: where, codes },
    { cause: error },
  )
}

/** Returns true if the SASL exchange has failed. */
function isAuthenticationFailure(error: unknown): boolean {
  return kafkaCodes(error).some((code) => code === 'PLT_KFK_AUTHENTICATION' || code.startsWith('SASL_'))
}

/** Collects the Kafka and client library error codes from an error and all errors nested in it. */
export function kafkaCodes(error: unknown): string[] {
  return nested(error)
    .flatMap(({ apiId, code }) => [apiId, code])
    .filter((one) => typeof one === 'string')
}

/**
 * Returns the innermost error messages, in the broker's own words if it sent any. The outer ones only report
 * that something failed.
 */
export function reasonOf(error: unknown): string {
  const { errors, cause, serverErrorMessage } = (error ?? {}) as ErrorFields
  if (Array.isArray(errors) && errors.length > 0) return [...new Set(errors.map(reasonOf))].join('; ')
  return cause instanceof Error ? reasonOf(cause) : serverErrorMessage || messageOf(error)
}

/** The fields that Node, the library and `withOperation` give an error. */
interface ErrorFields {
  readonly apiId?: unknown
  readonly code?: unknown
  readonly errors?: unknown
  readonly cause?: unknown
  readonly serverErrorMessage?: string | null
  readonly aclOperation?: string
}

/** Returns an error and all errors nested in it, the outer ones first. */
function nested(error: unknown): ErrorFields[] {
  if (error === undefined || error === null) return []
  const { errors, cause } = error as ErrorFields
  return [error, ...(Array.isArray(errors) ? errors.flatMap(nested) : []), ...nested(cause)]
}
