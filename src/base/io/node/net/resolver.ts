/**
 * Resolves host names for each new connection, without depending on DNS more than necessary.
 *
 * `getaddrinfo` blocks a thread of libuv's small pool, and cannot be cancelled, so each name has at most one
 * lookup in flight. If a lookup fails or is slow, the name's previous addresses are used.
 *
 * A name may have no previous addresses. Once a lookup of it has got no response for 3 s, further attempts
 * fail at once with a DNS error, until DNS responds. They would otherwise end in a connection timeout, which
 * blames the service behind the name.
 */
import type { LookupAddress } from 'node:dns'
import { lookup } from 'node:dns/promises'
import type { LookupFunction } from 'node:net'
import { LRUCache } from 'lru-cache'
import { errnoOf } from '#base/lib/network-error.ts'

/** How long a connection waits for a lookup if the name has been resolved before. */
export const SLOW_LOOKUP_MS = 250
/** How long a lookup may be in flight before DNS counts as not responding. */
export const SILENT_LOOKUP_MS = 3_000
const NAMES_MAX = 1_024

/** Returns all addresses of a host. It rejects with the error of `getaddrinfo` if the name has never resolved. */
export type Resolve = (host: string) => Promise<LookupAddress[]>

/** Creates a resolver on top of `lookUp`, which is the operating system's by default. */
export function createResolver(lookUp: Resolve = (host) => lookup(host, { all: true })): Resolve {
  const known = new LRUCache<string, LookupAddress[]>({ max: NAMES_MAX })
  const inFlight = new Map<string, Promise<LookupAddress[]>>()
  /** The names for which DNS is not responding. */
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

    // Without previous addresses, wait for the lookup, unless DNS is not responding.
    const previous = known.get(host)
    if (previous === undefined) {
      if (!silent.has(host)) return fresh

      // The race rejects at once, and also handles a later rejection of the lookup.
      const error = new Error(`no response from DNS for ${host} (EAI_AGAIN)`)
      return Promise.race([fresh, Promise.reject(Object.assign(error, { code: 'EAI_AGAIN' }))])
    }

    // Fall back to the previous addresses if the lookup is slow or fails.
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
