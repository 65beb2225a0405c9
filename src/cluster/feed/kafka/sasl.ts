/** Converts a connection's SASL settings to those of the client library. */
import { AuthenticationError, type SASLOptions } from '@platformatic/kafka'
import type { KafkaSasl } from './address.ts'

/** Finds the status in a broker's rejection of a token (RFC 7628, section 3.2.2). */
const STATUS = /"status"\s*:\s*"([^"]*)"/

/** Returns the library's options for a connection to `host`. */
export function saslOptions(sasl: KafkaSasl, host: string): SASLOptions {
  if (sasl.mechanism !== 'OAUTHBEARER') return { ...sasl }

  return {
    mechanism: sasl.mechanism,
    token: () => sasl.tokens.get(host),
    oauthBearerExtensions: sasl.extensions,
    // A broker rejects a token with a challenge and no error code, which the library would take for success.
    authBytesValidator(bytes, callback) {
      const status = STATUS.exec(bytes.toString())?.[1]
      if (status === undefined) return callback(null, bytes)

      sasl.tokens.discard?.()
      callback(new AuthenticationError(`the token's status is ${status}`), bytes)
    },
  }
}
