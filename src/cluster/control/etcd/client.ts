/**
 * The control store's `Control` interface on etcd. etcd offers only linearizable reads and serializable ones,
 * which a member serves from its own, possibly stale state. The consistency level `any` uses serializable
 * reads, and all other levels are linearizable.
 */
import { controlLimits } from '#cluster/control/client/limits.ts'
import { checkCommand, checkRequest, checkListSize } from '#cluster/control/client/requests.ts'
import { type RetryTimeouts, retry, type RetryDeps } from '#cluster/control/client/retry.ts'
import { createSession, throwIfFull } from '#cluster/control/client/session.ts'
import { Fault } from '#base/lib/fault.ts'
import {
  byKey,
  type Control,
  type Item,
  type Listing,
  type ReadConsistency,
} from '#cluster/control/control.ts'
import { EtcdApi, type EtcdDeps, fromEtcd, rangeOf, toEtcd } from './api.ts'
import type { Logger } from '#base/io/logger.ts'
import { trackCompaction } from './compaction.ts'
import type { EtcdKeyValue } from './responses.ts'
import { watchEtcd } from './watch.ts'
import { etcdEngine, grantOnce } from './writes.ts'

/**
 * Creates a control store client that is backed by etcd. All of Drover's keys are stored under
 * `options.namespace` followed by a slash.
 */
export function openEtcdControl(
  options: RetryTimeouts & { readonly addresses: readonly string[]; readonly namespace: string },
  deps: RetryDeps & EtcdDeps & { readonly log?: Logger },
): Control {
  const api = new EtcdApi(options, deps)
  const prefixes = { keys: `${options.namespace}/keys/`, sessions: `${options.namespace}/sessions/` }
  const inSession = createSession(options, etcdEngine(prefixes, api, deps), deps)
  const call = (path: string, body: object) =>
    retry(options, deps, (timeoutMs) => api.call(path, body, timeoutMs))
  const itemOf = (pair: EtcdKeyValue): Item => ({
    key: fromEtcd(pair.key).slice(prefixes.keys.length),
    value: fromEtcd(pair.value),
    revision: Number(pair.mod_revision),
  })
  const isCompactedAt = trackCompaction(prefixes.keys, { api, clock: deps.clock, log: deps.log })

  // The highest revision that this client has seen.
  let atLeast = 0
  const trackRevision = (revision: number | string = 0): void => {
    atLeast = Math.max(atLeast, Number(revision))
  }

  const range = async (keys: object, read: ReadConsistency): Promise<Listing> => {
    const needed = atLeast
    const response = await call('kv/range', { ...keys, serializable: read === 'any' })
    if (response === undefined)
      throw new Fault('control/unavailable', 'etcd has discarded the revision that it read')
    const revision = Number(response.header?.revision)

    // Repeat the read through the leader if this member is behind a revision that the client has seen.
    if (read === 'any' && revision < needed) return range(keys, 'linearizable')

    trackRevision(revision)
    return { revision, items: (response.kvs ?? []).map(itemOf).sort(byKey) }
  }

  return {
    async get(key, read = 'linearizable') {
      checkRequest({ kind: 'get', key, read })
      return (await range({ key: toEtcd(prefixes.keys + key) }, read)).items[0]
    },

    async list(prefix, read = 'linearizable') {
      checkRequest({ kind: 'list', prefix, read })
      const listing = await range(
        { ...rangeOf(prefixes.keys + prefix), limit: controlLimits.controlListMax.value + 1 },
        read,
      )

      const tooLong = checkListSize(listing.items)
      if (tooLong !== undefined) throw new Fault('control/too-many', tooLong.error.message)
      return listing
    },

    async write(puts, guards = []) {
      const written = throwIfFull(await inSession({ kind: 'write', puts, guards }))
      if (written.kind === 'done') trackRevision(written.revision)
      return written
    },

    async grant(ttlMs) {
      checkCommand({ kind: 'grant', ttlMs })
      return retry(options, deps, (timeoutMs) => grantOnce(api, deps.random, { ttlMs, timeoutMs }))
    },

    async renew(lease) {
      checkCommand({ kind: 'renew', lease })
      return retry(options, deps, async (timeoutMs) => {
        // A renewal bypasses etcd's log, so a deposed leader could serve it. Make a linearizable read first,
        // which such a member would fail.
        await api.call('kv/range', { key: toEtcd(prefixes.keys) }, timeoutMs)
        return Number((await api.call('lease/keepalive', { ID: lease }, timeoutMs))?.TTL) > 0
      })
    },

    async revoke(lease) {
      checkCommand({ kind: 'revoke', lease })
      trackRevision((await call('lease/revoke', { ID: lease }))?.header?.revision)
    },

    async *watch(prefix, after, signal) {
      checkRequest({ kind: 'changes', prefix, after })

      const watched = { prefix: prefixes.keys + prefix, after }
      for await (const events of watchEtcd(watched, { api, clock: deps.clock }, signal)) {
        trackRevision(events.at(-1)?.kv.mod_revision)
        yield events.map(({ type, kv }) => (type === 'DELETE' ? { ...itemOf(kv), value: null } : itemOf(kv)))
      }
    },

    isCompacted: () => isCompactedAt(atLeast),
    close: () => api.close(),
  }
}
