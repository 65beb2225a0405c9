/**
 * Authentication as an etcd user. A request goes out with the member's last token, or without one. If the member
 * rejects that, the client exchanges its password for a new token, and repeats the request, which has had no effect.
 *
 * So only an etcd that demands a user receives the password, and authentication can be turned on or off under
 * a running cluster. Each member has its own token, because a member forgets those that it has not seen for a while.
 */
import type { Clock } from '#base/io/clock.ts'
import { afterGrace } from '#base/io/pauses.ts'
import { orAborted } from '#base/lib/abort.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { EtcdGateway } from '#cluster/control/etcd-gateway.ts'
import { errorOf, isStaleToken, parseResponse } from './responses.ts'

/** A login outlasts the request that began it, because hashing a password can take longer than that may wait. */
const LOGIN_TIMEOUT_MS = 10_000
/** How long a rejected password is not sent again. Each attempt costs etcd a bcrypt hash. */
const REJECTED_MS = 5_000

export interface EtcdUser {
  readonly name: string
  readonly password: string
}

/** Wraps a transport to etcd so that its requests are made as `user`. */
export function withUser(gateway: EtcdGateway, user: EtcdUser, clock: Clock): EtcdGateway {
  const tokens = new Map<string, string | undefined>()
  /** By member, the login that is in flight, or was recently rejected. */
  const logins = new Map<string, { readonly done: Promise<void>; untilMs: number }>()

  /** Replaces a member's token. Concurrent callers share one login. */
  const renew = (address: string): Promise<void> => {
    const last = logins.get(address)
    if (last !== undefined && clock.nowMs() < last.untilMs) return last.done

    const done = logIn(address, user, { gateway, clock }).then(
      (token) => {
        tokens.set(address, token)
        logins.delete(address)
      },
      (error: unknown) => {
        login.untilMs = faultCode(error) === 'control/etcd' ? clock.nowMs() + REJECTED_MS : -Infinity
        throw error
      },
    )
    const login = { done, untilMs: Infinity }
    logins.set(address, login)
    return done
  }

  return {
    async *post(address, request, signal) {
      const token = tokens.get(address)
      let isRejected = false
      for await (const document of gateway.post(address, { ...request, token }, signal)) {
        isRejected = needsLogin(document, token)
        if (isRejected) break
        yield document
      }
      if (!isRejected) return

      // Log in, unless another request has done so meanwhile.
      if (tokens.get(address) === token) await orAborted(renew(address), signal)
      yield* gateway.post(address, { ...request, token: tokens.get(address) }, signal)
    },
    close: () => gateway.close(),
  }
}

/** Checks whether a new token would cure the error in a response to a request with `token`. */
function needsLogin(document: unknown, token: string | undefined): boolean {
  const error = errorOf(document)
  if (error === undefined) return false

  // With `--client-cert-auth`, etcd takes the name in its own certificate for the user of a request without a token.
  const isAnonymous = token === undefined && /user name is empty|permission denied/.test(error.message)
  return isAnonymous || isStaleToken(error)
}

/** Returns a new token, or undefined if authentication is off. @throws Fault net/*, control/no-leader, control/etcd */
async function logIn(
  address: string,
  user: EtcdUser,
  { gateway, clock }: { readonly gateway: EtcdGateway; readonly clock: Clock },
): Promise<string | undefined> {
  const stop = new AbortController()
  const timer = afterGrace(clock, LOGIN_TIMEOUT_MS, () => stop.abort())
  const request = { path: 'auth/authenticate', body: user, needsLeader: true }

  try {
    for await (const document of gateway.post(address, request, stop.signal)) {
      if (errorOf(document)?.message.includes('authentication is not enabled')) return undefined
      return parseResponse(document, address)?.token
    }
    throw new Fault('net/lost', 'etcd ended the login without a response')
  } finally {
    timer.cancel()
  }
}
