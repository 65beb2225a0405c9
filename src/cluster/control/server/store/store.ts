/**
 * The replicated state machine of the control store: keys, leases and sessions. A *lease* deletes the keys
 * that are attached to it when it ends. A *session* remembers the number and outcomes of a client's last
 * request, so that a retry does not run twice. Every command increments the store's *revision*.
 *
 * The state is a function of the Raft log alone, and never depends on a clock or a local option: the leader
 * writes lease expiries and its own limits into the log.
 */
import {
  type Command,
  type Outcome,
  type ErrorReply,
  errorReply,
  type RunRequest,
} from '#cluster/control/client/requests.ts'
import { byKey, type Item, type Change } from '#cluster/control/control.ts'
import type { MemberAddress } from '#cluster/control/codec/raft-messages.ts'
import { tombstone, type Row, rowBytes, Table } from './table.ts'

/**
 * Size of the change history that is kept for watches. A watch that is further behind fails with
 * `control/too-old`.
 */
const HISTORY_BYTES_MAX = 1024 * 1024
/** Memory overhead of a change in the history, in addition to its key and value. */
const CHANGE_BYTES = 64

export type Operation =
  | RunRequest
  /** Ends the lease unless it was renewed after `revision`. */
  | { readonly kind: 'expire'; readonly lease: string; readonly revision: number }
  | ({ readonly kind: 'address' } & MemberAddress)

/** The leader's limits, which begin each entry, so that all members apply it in the same way. */
export interface Quota {
  readonly bytesMax: number
  readonly leasesMax: number
  readonly sessionsMax: number
  /**
   * Random base for the ids of new leases and sessions. If the store is recreated, an id that a client still
   * holds from the earlier store is then unlikely to exist in the new one.
   */
  readonly firstId: number
}

export type Result = readonly Outcome[] | ErrorReply

/** Memory overhead of a key, in addition to its size in a snapshot. */
const KEY_MEMORY_BYTES = 100

/** Builds the data of a Raft entry. @param operations each already encoded as JSON */
export function entryData(quota: Quota, operations: readonly string[]): string {
  return `[${[JSON.stringify(quota), ...operations].join()}]`
}

export class Store {
  readonly keys = new Table()
  /** A row's value is the lease's TTL, and its revision is that of the last renewal. */
  readonly leases = new Table()
  /** A row's value holds the session's last sequence number and its outcomes. */
  readonly #sessions = new Table()
  /** Snapshots identify a table by its index in this array. */
  readonly tables = [this.keys, this.leases, this.#sessions]

  readonly addresses: Map<number, string>
  readonly history: History
  /** The keys that are attached to each lease, by lease id. */
  readonly #leased = new Map<number, Set<string>>()
  revision: number

  constructor({
    revision,
    addresses,
  }: { readonly revision: number; readonly addresses: readonly MemberAddress[] }) {
    this.revision = revision
    this.history = new History(revision)
    this.addresses = new Map(addresses.map(({ id, address }) => [id, address]))
  }

  /** The size that counts against `Quota.bytesMax`. */
  get bytes(): number {
    return this.keys.bytes + KEY_MEMORY_BYTES * this.keys.rows.size
  }

  get(key: string): Item | null {
    const row = this.keys.rows.get(key)
    return row === undefined ? null : { key, value: row.value, revision: row.revision }
  }

  /**
   * Lists the keys with a prefix, sorted. Stops after `max + 1` items, so that the caller can detect
   * overflow.
   */
  list(prefix: string, max: number): Item[] {
    const items: Item[] = []
    for (const { key, value, revision } of this.keys.rows.values()) {
      if (!key.startsWith(prefix)) continue
      items.push({ key, value, revision })
      if (items.length > max) break
    }
    return items.sort(byKey)
  }

  /** Loads one row from a snapshot. */
  restore(table: Table, row: Row): void {
    if (table === this.keys) this.#putKey(row)
    else table.put(row)
    table.changed.delete(row.key)
  }

  /** Applies the data of an entry and returns the result of each operation. */
  apply(data: string): Result[] {
    if (data === '') return []
    const [quota, ...operations] = JSON.parse(data) as [Quota, ...Operation[]]
    return this.execute(operations, quota)
  }

  /** Like `apply`, but without parsing, for the leader that still has the entry's operations. */
  execute(operations: readonly Operation[], quota: Quota): Result[] {
    return operations.map((operation) => {
      if (operation.kind === 'run') return this.#runOnce(operation, quota)

      // The other operations come from the leader itself, and have no outcomes.
      if (operation.kind === 'address') {
        this.addresses.set(operation.id, operation.address)
      } else if (this.leases.rows.get(operation.lease)?.revision === operation.revision) {
        this.#run({ kind: 'revoke', lease: operation.lease }, quota)
      }
      return []
    })
  }

  /**
   * Runs a request's commands, unless its session has already run them: then it returns the stored outcomes.
   */
  #runOnce({ session, commands }: RunRequest, quota: Quota): Result {
    if (session === undefined) return commands.map((command) => this.#run(command, quota))

    const row = this.#sessions.rows.get(String(session.id))
    if (row === undefined) return errorReply('control/session', 'the session has ended: open another one')
    const [last, remembered] = JSON.parse(row.value) as [number, Outcome[]]
    if (session.number === last) return remembered
    if (session.number < last)
      return errorReply('control/session', `the session is already at number ${last}`)

    const outcomes = commands.map((command) => this.#run(command, quota))
    // Store the outcomes, unless an `open` among these commands has evicted this very session.
    if (this.#sessions.rows.has(row.key))
      this.#sessions.put({
        ...row,
        value: JSON.stringify([session.number, outcomes]),
        revision: ++this.revision,
      })
    return outcomes
  }

  /** Runs one command at a new revision. */
  #run(command: Command, quota: Quota): Outcome {
    const revision = ++this.revision
    if (command.kind === 'write') return this.#write(command, quota)
    if (command.kind === 'open') return this.#openSession(quota)
    if (command.kind === 'grant') {
      if (this.leases.rows.size >= quota.leasesMax) return { kind: 'full' }
      return this.#create(this.leases, String(command.ttlMs), quota)
    }

    const lease = this.leases.rows.get(command.lease)
    if (lease === undefined) return { kind: 'noLease' }
    if (command.kind === 'renew') this.leases.put({ ...lease, revision })
    else this.#endLease(lease.key)
    return { kind: 'done', revision }
  }

  /** Creates a session. At the limit, it first evicts the least recently used one. */
  #openSession(quota: Quota): Outcome {
    const { rows } = this.#sessions
    if (rows.size >= quota.sessionsMax) {
      // Evict by revision, because map order differs between members that restored different snapshots.
      const oldest = [...rows.values()].reduce((a, b) => (a.revision < b.revision ? a : b))
      this.#sessions.put(tombstone(oldest.key))
    }
    return this.#create(this.#sessions, '[0,[]]', quota)
  }

  /** Adds a lease or a session under an unused id. */
  #create(table: Table, value: string, { firstId }: Quota): Outcome {
    const { revision } = this
    let id = firstId + revision
    while (table.rows.has(String(id))) id++
    table.put({ key: String(id), value, revision, lease: 0 })
    return { kind: 'done', revision, id }
  }

  #write({ puts, guards = [] }: Command & { kind: 'write' }, quota: Quota): Outcome {
    const { rows } = this.keys
    if (guards.some(({ key, revision }) => (rows.get(key)?.revision ?? 0) !== revision))
      return { kind: 'conflict' }
    if (puts.some(({ lease }) => lease !== undefined && !this.leases.rows.has(lease)))
      return { kind: 'noLease' }

    // A full store still accepts deletions, and puts that do not make a row larger.
    const isFull = this.bytes >= quota.bytesMax
    if (
      isFull &&
      puts.some(({ key, value }) => value !== null && rowBytes({ key, value }) > rowBytes(rows.get(key)))
    )
      return { kind: 'full' }

    // Apply the puts in key order, in which watches report the changes of one revision.
    const sorted = puts.length > 1 ? puts.toSorted(byKey) : puts
    for (const { key, value, lease = 0 } of sorted) this.#change(key, value, Number(lease))
    return { kind: 'done', revision: this.revision }
  }

  /** Deletes a lease and its keys. */
  #endLease(id: string): void {
    for (const key of [...(this.#leased.get(Number(id)) ?? [])].sort()) this.#change(key, null, 0)
    this.leases.put(tombstone(id))
  }

  /** Sets a key, or deletes it if `value` is null, and records the change for watches. */
  #change(key: string, value: string | null, lease: number): void {
    if (value === null && !this.keys.rows.has(key)) return
    const { revision } = this
    this.#putKey(value === null ? tombstone(key) : { key, value, revision, lease })
    this.history.add({ key, value, revision })
  }

  /** Stores a key's row, and moves the key from its previous lease to its new one. */
  #putKey(row: Row): void {
    const oldLease = this.keys.put(row)?.lease ?? 0
    const oldKeys = this.#leased.get(oldLease)
    if (oldKeys !== undefined) {
      oldKeys.delete(row.key)
      if (oldKeys.size === 0) this.#leased.delete(oldLease)
    }

    if (row.lease !== 0) {
      const newKeys = this.#leased.get(row.lease) ?? new Set<string>()
      newKeys.add(row.key)
      this.#leased.set(row.lease, newKeys)
    }
  }
}

/**
 * Recent changes of the control store, for watches. They are kept in memory only, so after a restart the
 * history begins at the snapshot.
 */
class History {
  #changes: Change[] = []
  #bytes = 0
  /** All changes after this revision are retained. */
  #floor: number

  constructor(revision: number) {
    this.#floor = revision
  }

  add(change: Change): void {
    this.#changes.push(change)
    this.#bytes += bytesOf(change)
    if (this.#bytes <= HISTORY_BYTES_MAX) return

    // Drop a quarter at a time, because each trim copies the whole array.
    let dropped = 0
    while (this.#bytes > 0.75 * HISTORY_BYTES_MAX) {
      const oldest = this.#changes[dropped++] as Change
      this.#bytes -= bytesOf(oldest)
      this.#floor = oldest.revision
    }
    this.#changes = this.#changes.slice(dropped)
  }

  /**
   * Returns the changes under `prefix` after revision `after`, or undefined if some may have been dropped.
   */
  since(after: number, prefix: string): Change[] | undefined {
    if (after < this.#floor) return undefined
    const first = this.#changes.findLastIndex(({ revision }) => revision <= after) + 1
    return this.#changes.slice(first).filter(({ key }) => key.startsWith(prefix))
  }
}

function bytesOf({ key, value }: Change): number {
  return CHANGE_BYTES + key.length + (value?.length ?? 0)
}
