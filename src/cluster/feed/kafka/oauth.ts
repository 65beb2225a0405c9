/**
 * Tokens for SASL/OAUTHBEARER (RFC 7628), from an OAuth token endpoint or from a file. A connection asks for
 * one when it opens, and again whenever the broker makes it reauthenticate. No error contains a token or a secret.
 */
import { readFile } from 'node:fs/promises'
import * as v from 'valibot'
import type { Clock } from '#base/io/clock.ts'
import { Fault } from '#base/lib/fault.ts'
import { networkReason } from '#base/lib/network-error.ts'
import type { TokenSource } from './address.ts'

/** How long the issuer of a token may take. */
export const TOKEN_TIMEOUT_MS = 10_000
/** The least time between requests, so that reconnecting with wrong credentials does not flood the endpoint. */
const REQUEST_INTERVAL_MS = 2_000
/** The lifetime of a token whose response names none. */
const DEFAULT_LIFETIME_S = 300
/** The shares of its lifetime after which a token is renewed in the background, and no longer used. */
const RENEW_SHARE = 0.5
const EXPIRE_SHARE = 0.9

/** The form of a bearer token (RFC 6750, section 2.1). */
const Token = v.pipe(v.string(), v.regex(/^[\w.~+/-]+=*$/))
const Granted = v.object({
  access_token: Token,
  // Some endpoints send the number as a string.
  expires_in: v.optional(v.pipe(v.unknown(), v.transform(Number), v.gtValue(0)), DEFAULT_LIFETIME_S),
})
/** Only the error's code is shown, because its description may quote the request. */
const Refused = v.object({ error: v.pipe(v.string(), v.regex(/^[a-z]+_[a-z_]{1,40}$/)) })

export interface OAuthClient {
  /** The token endpoint. The parameters of its query, such as `scope`, are sent in the request's body. */
  readonly endpoint: URL
  readonly id: string
  readonly secret: string
}

/**
 * Gets tokens by the client credentials grant (RFC 6749, section 4.4). All connections share one token, which is
 * renewed long before it expires, so that none waits for the endpoint or notices a short outage.
 */
export class ClientCredentials implements TokenSource {
  readonly #client: OAuthClient
  readonly #clock: Pick<Clock, 'wallMs'>
  #current: { readonly token: string; readonly renewAtMs: number; readonly expireAtMs: number } | undefined
  /** The latest request, whose outcome is shared until `untilMs`. */
  #request: { readonly token: Promise<string>; untilMs: number } | undefined

  constructor(client: OAuthClient, clock: Pick<Clock, 'wallMs'>) {
    this.#client = client
    this.#clock = clock
  }

  async get(): Promise<string> {
    const nowMs = this.#clock.wallMs()
    const current = this.#current
    if (current === undefined || nowMs >= current.expireAtMs) return this.#renew()

    // Ignore a failure here. It is reported if it lasts until the token expires.
    if (nowMs >= current.renewAtMs) this.#renew().catch(() => {})
    return current.token
  }

  discard(): void {
    this.#current = undefined
  }

  #renew(): Promise<string> {
    const startMs = this.#clock.wallMs()
    if (this.#request !== undefined && startMs < this.#request.untilMs) return this.#request.token

    const token = requestToken(this.#client)
      .then(({ access_token, expires_in }) => {
        const after = (share: number): number => startMs + share * expires_in * 1_000
        this.#current = {
          token: access_token,
          renewAtMs: after(RENEW_SHARE),
          expireAtMs: after(EXPIRE_SHARE),
        }
        return access_token
      })
      .finally(() => (request.untilMs = this.#clock.wallMs() + REQUEST_INTERVAL_MS))
    const request = { token, untilMs: Infinity }
    this.#request = request
    return token
  }
}

/** Reads each token from a file that another program renews, such as a projected token in Kubernetes. */
export function tokenFile(url: URL): TokenSource {
  return {
    async get() {
      const text = await readFile(url, 'utf8').catch((error: unknown) => {
        throw tokenFault(url.pathname, networkReason(error))
      })
      if (!v.is(Token, text.trim())) throw tokenFault(url.pathname, 'the file must hold only the token')
      return text.trim()
    },
  }
}

/** Returns the Fault for a token that `source` did not provide. */
export function tokenFault(source: string, reason: string): Fault {
  return new Fault('feed/rejected', `cannot get a token for Kafka from ${source}: ${reason}`)
}

async function requestToken({ endpoint, id, secret }: OAuthClient): Promise<v.InferOutput<typeof Granted>> {
  const url = endpoint.origin + endpoint.pathname
  const response = await fetch(url, {
    method: 'POST',
    headers: { authorization: `Basic ${btoa(`${encodeURIComponent(id)}:${encodeURIComponent(secret)}`)}` },
    body: new URLSearchParams([['grant_type', 'client_credentials'], ...endpoint.searchParams]),
    redirect: 'manual',
    signal: AbortSignal.timeout(TOKEN_TIMEOUT_MS),
  }).catch((error: Error) => {
    throw tokenFault(url, networkReason(error.cause ?? error))
  })

  const body: unknown = await response.json().catch(() => undefined)
  const granted = v.safeParse(Granted, body)
  if (response.ok && granted.success) return granted.output

  const reason = v.is(Refused, body) ? body.error : 'no token'
  throw tokenFault(
    url,
    `HTTP ${response.status}, ${reason}: check the URL in --kafka-sasl, the client's ID in --kafka-user and its secret in --kafka-password`,
  )
}
