/**
 * Resolves host names for each new connection, without depending on DNS more than necessary.
 *
 * `getaddrinfo` blocks a thread of libuv's small pool, and cannot be cancelled, so each name has at most one lookup
 * in flight. If a lookup fails or is slow, the name's previous addresses are used. Without any, retries fail at once
 * while DNS is silent, because their own timeouts would blame the service behind the name.
 */
import type { LookupAddress } from 'node:dns'
import { lookup } from 'node:dns/promises'
import type { LookupFunction } from 'node:net'
import { LRUCache } from 'lru-cache'
import { errnoOf } from '#base/lib/network-error.ts'

/** How long a connection waits for a lookup if the name has been resolved before. */
export const SLOW_LOOKUP_MS = 250
/** How long a lookup may be in flight before DNS counts as silent. */
export const SILENT_LOOKUP_MS = 3_000
const NAMES_MAX = 1_024

/** Returns all addresses of a host. It rejects with the error of `getaddrinfo` if the name has never resolved. */
export type Resolve = (host: string) => Promise<LookupAddress[]>

/** Creates a resolver on top of `lookUp`, which is the operating system's by default. */
export function createResolver(lookUp: Resolve = (host) => lookup(host, { all: true })): Resolve {
  const known = new LRUCache<string, LookupAddress[]>({ max: NAMES_MAX })
  const inFlight = new Map<string, Promise<LookupAddress[]>>()
  const silent = new Set<string>()
  const refresh = async (host: string): Promise<LookupAddress[]> => {
    const timer = setTimeout(() => silent.add(host), SILENT_LOOKUP_MS).unref()
    try {
      const addresses = await lookUp(host).finally(() => inFlight.delete(host))
      known.set(host, addresses)
      silent.delete(host)
      return addresses
    } catch (error) {
      if (errnoOf(error) !== 'EAI_AGAIN') silent.delete(host)
      throw error
    } finally {
      clearTimeout(timer)
    }
  }
  return async (host) => {
    const fresh = inFlight.get(host) ?? refresh(host)
    inFlight.set(host, fresh)
    const previous = known.get(host)
    if (previous === undefined) {
      if (!silent.has(host)) return fresh
      const error = new Error(`no response from DNS for ${host} (EAI_AGAIN)`)
      return Promise.race([fresh, Promise.reject(Object.assign(error, { code: 'EAI_AGAIN' }))])
    }
    const { promise, resolve } = Promise.withResolvers<LookupAddress[]>()
    const timer = setTimeout(resolve, SLOW_LOOKUP_MS, previous)
    fresh.then(resolve, () => resolve(previous))
    return promise.finally(() => clearTimeout(timer))
  }
}

/** Adapts a resolver to the `lookup` option of Node's sockets, which then try each address in turn. */
export function lookupOptions(resolve: Resolve): { lookup: LookupFunction; autoSelectFamily: true } {
  return {
    autoSelectFamily: true,
    lookup: (host, _options, found) =>
      void resolve(host).then(
        (addresses) => found(null, addresses),
        (error: NodeJS.ErrnoException) => found(error, []),
      ),
  }
}
