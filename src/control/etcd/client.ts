/**
 * The `Control` interface on etcd. etcd offers only linearizable and serializable reads: `any` uses the
 * latter, and all other consistency levels are linearizable.
 */
import { controlLimits } from '#control/client/limits.ts'
import { checkCommand, checkRequest, tooMany } from '#control/client/requests.ts'
import { type Patience, retry, type RetryParts } from '#control/client/retry.ts'
import { createSession, unlessFull } from '#control/client/session.ts'
import { Fault } from '#lib/fault.ts'
import { byKey, type Control, type Item, type Listing, type Read } from '#control/control.ts'
import type { EtcdGateway } from '#control/etcd-gateway.ts'
import { EtcdApi, type EtcdPair, fromEtcd, rangeOf, toEtcd } from './api.ts'
import { watchEtcd } from './watch.ts'
import { etcdEngine, grantOnce } from './writes.ts'

/**
 * Creates a control store client that is backed by etcd. All of Drover's keys are stored under
 * `options.namespace` followed by a slash.
 */
export function openEtcdControl(
  options: Patience & { readonly addresses: readonly string[]; readonly namespace: string },
  parts: RetryParts & { readonly gateway: EtcdGateway },
): Control {
  const api = new EtcdApi(options.addresses, parts)
  const spaces = { keys: `${options.namespace}/keys/`, sessions: `${options.namespace}/sessions/` }
  const inSession = createSession(options, etcdEngine(spaces, api, parts), parts)
  const call = (path: string, body: object) =>
    retry(options, parts, (timeoutMs) => api.call(path, body, timeoutMs))
  const itemOf = (pair: EtcdPair): Item => ({
    key: fromEtcd(pair.key).slice(spaces.keys.length),
    value: fromEtcd(pair.value),
    revision: Number(pair.mod_revision),
  })
  let atLeast = 0
  const see = (revision: number | string = 0): number => (atLeast = Math.max(atLeast, Number(revision)))
  const range = async (keys: object, read: Read): Promise<Listing> => {
    const needed = atLeast
    const answer = await call('kv/range', { ...keys, serializable: read === 'any' })
    const revision = Number(answer?.header?.revision)
    if (read === 'any' && revision < needed) return range(keys, 'linearizable')
    see(revision)
    return { revision, items: (answer?.kvs ?? []).map(itemOf).sort(byKey) }
  }
  return {
    async get(key, read = 'linearizable') {
      checkRequest({ kind: 'get', key, read })
      return (await range({ key: toEtcd(spaces.keys + key) }, read)).items[0]
    },
    async list(prefix, read = 'linearizable') {
      checkRequest({ kind: 'list', prefix, read })
      const listing = await range(
        { ...rangeOf(spaces.keys + prefix), limit: controlLimits.controlListMax.value + 1 },
        read,
      )
      const refused = tooMany(listing.items)
      if (refused !== undefined) throw new Fault('control/too-many', refused.error.message)
      return listing
    },
    async write(puts, guards = []) {
      const written = unlessFull(await inSession({ kind: 'write', puts, guards }))
      if (written.kind === 'done') see(written.revision)
      return written
    },
    async grant(ttlMs) {
      checkCommand({ kind: 'grant', ttlMs })
      return retry(options, parts, (timeoutMs) => grantOnce(api, parts.random, { ttlMs, timeoutMs }))
    },
    async renew(lease) {
      checkCommand({ kind: 'renew', lease })
      return retry(options, parts, async (timeoutMs) => {
        // A renewal bypasses etcd's log. A linearizable read first ensures that no deposed leader serves it.
        await api.call('kv/range', { key: toEtcd(spaces.keys) }, timeoutMs)
        return Number((await api.call('lease/keepalive', { ID: lease }, timeoutMs))?.TTL) > 0
      })
    },
    async revoke(lease) {
      checkCommand({ kind: 'revoke', lease })
      see((await call('lease/revoke', { ID: lease }))?.header?.revision)
    },
    async *watch(prefix, after, signal) {
      checkRequest({ kind: 'changes', prefix, after })
      for await (const events of watchEtcd(
        { prefix: spaces.keys + prefix, after },
        { api, clock: parts.clock },
        signal,
      )) {
        see(events.at(-1)?.kv.mod_revision)
        yield events.map(({ type, kv }) => (type === 'DELETE' ? { ...itemOf(kv), value: null } : itemOf(kv)))
      }
    },
    close: () => api.close(),
  }
}
