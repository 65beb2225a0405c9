/**
 * Exactly-once writes on etcd. A client numbers its writes within a *session*, which is an etcd key that
 * holds the last sequence number and its outcome. A single transaction compares that number, applies the
 * write and stores the new number, so a repeated or delayed request changes nothing.
 */
import type { Command, Outcome } from '#cluster/control/client/requests.ts'
import type { RetryDeps } from '#cluster/control/client/retry.ts'
import type { SessionEngine } from '#cluster/control/client/session.ts'
import { assert } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import { byKey, type Lease } from '#cluster/control/control.ts'
import type { Random } from '#base/io/random.ts'
import { type EtcdApi, fromEtcd, toEtcd } from './api.ts'

const SESSION_TTL_MS = 600_000

/** The prefixes under which etcd holds the control store's own keys, and the keys of the sessions. */
export type KeyPrefixes = Record<'keys' | 'sessions', string>

/**
 * Makes one attempt to grant a lease. Each attempt uses a new id: the lease of a lost attempt has no keys and
 * simply expires.
 */
export async function grantOnce(
  api: EtcdApi,
  random: Random,
  { ttlMs, timeoutMs }: Record<'ttlMs' | 'timeoutMs', number>,
): Promise<Lease> {
  const id = String(random.bytes(6).reduce((sum, byte) => sum * 256 + byte, 1))
  const granted = await api.call('lease/grant', { ID: id, TTL: Math.ceil(ttlMs / 1_000) }, timeoutMs)
  return { id, ttlMs: Number(granted?.TTL) * 1_000 }
}

/**
 * Implements a session's requests on etcd. A session's id is that of the lease to which its key is attached.
 */
export function etcdEngine(prefixes: KeyPrefixes, api: EtcdApi, { clock, random }: RetryDeps): SessionEngine {
  let renewedMs = 0
  const sessionEntry = (id: number, value: string) => ({
    key: toEtcd(prefixes.sessions + id),
    value: toEtcd(value),
    lease: String(id),
  })

  return {
    // Send one write at a time, because a batch may write a key twice, which an etcd transaction cannot.
    batchMax: 1,

    async open(timeoutMs) {
      renewedMs = clock.nowMs()
      const id = Number((await grantOnce(api, random, { ttlMs: SESSION_TTL_MS, timeoutMs })).id)
      await api.call('kv/txn', { success: [{ request_put: sessionEntry(id, padded(0)) }] }, timeoutMs)
      return id
    },

    async run({ session: { id, number }, commands: [command] }, timeoutMs) {
      assert(command?.kind === 'write', 'only writes need a session on etcd')

      // Renew the session's lease when a quarter of its TTL has passed.
      if (clock.nowMs() - renewedMs > SESSION_TTL_MS / 4) {
        await api.call('lease/keepalive', { ID: String(id) }, timeoutMs)
        renewedMs = clock.nowMs()
      }

      // The inner transaction applies the write if its guards (the revisions that it expects of keys) hold,
      // and stores the outcome in the session's key.
      const storeOutcome = (kind: Outcome['kind']) => ({
        request_put: sessionEntry(id, `${padded(number)} ${kind}`),
      })
      const { compare, success } = transactionOf(command, prefixes.keys)
      const write = {
        request_txn: {
          compare,
          success: [...success, storeOutcome('done')],
          failure: [storeOutcome('conflict')],
        },
      }

      // The outer transaction runs it only if the sequence number is new, and always reads the session's key.
      const { key, value } = sessionEntry(id, padded(number))
      const readSession = { request_range: { key } }
      const isNew = [{ key, target: 'VALUE', result: 'LESS', value }]
      const response = await api.call(
        'kv/txn',
        { compare: isNew, success: [write, readSession], failure: [readSession] },
        timeoutMs,
      )

      // There is no response if the transaction refers to a lease that has ended.
      if (response === undefined) return [{ kind: 'noLease' }]

      // The session's key now has the outcome, whether this attempt ran the write or an earlier one did.
      const pair = response.responses?.at(-1)?.response_range?.kvs?.[0]
      const [last, kind] = fromEtcd(pair?.value).split(' ')
      if (last !== padded(number)) throw new Fault('control/session', 'the session has ended')
      return [kind === 'done' ? { kind, revision: Number(pair?.mod_revision) } : { kind: 'conflict' }]
    },
  }
}

/** Translates a write's guards and puts into the comparisons and operations of an etcd transaction. */
function transactionOf({ puts, guards = [] }: Command & { kind: 'write' }, prefix: string) {
  return {
    compare: guards.map(({ key, revision }) => ({
      key: toEtcd(prefix + key),
      target: 'MOD',
      result: 'EQUAL',
      mod_revision: String(revision),
    })),
    success: puts
      .toSorted(byKey)
      .map(({ key, value, lease }) =>
        value === null
          ? { request_delete_range: { key: toEtcd(prefix + key) } }
          : { request_put: { key: toEtcd(prefix + key), value: toEtcd(value), lease } },
      ),
  }
}

/** Pads a number with zeros, because etcd compares values as bytes. */
function padded(number: number): string {
  return String(number).padStart(16, '0')
}
