/**
 * Write batching on the control store's Raft leader, and expiry of the leases to which clients attach keys.
 * Requests that arrive while entries are in flight are combined into one entry. They share the cost of
 * messages and syncs, and a single write is not delayed.
 */
import type { Entry } from '#cluster/control/raft/messages.ts'
import { propose } from '#cluster/control/raft/proposals.ts'
import { UNCOMMITTED_BYTES_MAX } from '#cluster/control/server/limits.ts'
import { DRIFT } from '#cluster/control/server/settings.ts'
import { entryData, type Operation, type Quota } from '#cluster/control/server/store/store.ts'
import type { Row } from '#cluster/control/server/store/table.ts'
import { effectiveLimit, type Responder, BUSY, type Member, redirect } from './member.ts'

/** Limit on the leases in the store. More fail with `control/full`. */
const LEASES_MAX = 4_096
/** Limit on the writes that wait for the log or for the leader. More fail with `control/busy`. */
const PENDING_WRITES_MAX = 1_024
/**
 * Limit on the proposed entries that are not applied yet. With two, one is synced while the next is being
 * sent.
 */
const ENTRIES_IN_FLIGHT_MAX = 2
/**
 * Range of the random number from which new leases and client sessions get their ids. 2^48 is about 2.8e14,
 * which keeps an id within the 15 digits that requests allow.
 */
const ID_RANGE = 2 ** 48

/** Returns the limits that the leader writes into a new entry, with a newly drawn base for ids. */
export function quotaOf({ settings, random }: Member): Quota {
  return {
    firstId: Math.floor(random.unit() * ID_RANGE),
    bytesMax: settings.sizeBytesMax,
    sessionsMax: settings.sessionsMax,
    leasesMax: LEASES_MAX,
  }
}

interface Write {
  readonly operation: Operation
  readonly respond: Responder
}

export class Writes {
  readonly #member: Member
  /** Writes that have not been proposed yet, each with its operation as JSON. */
  readonly #waiting: (Write & { readonly text: string })[] = []
  #waitingBytes = 0
  /** Entries in flight, oldest first. All were proposed during the current leadership. */
  readonly #proposed: { readonly index: number; readonly quota: Quota; readonly writes: readonly Write[] }[] =
    []
  /** Lease deadlines. A renewal creates a new row, and thus a new deadline. */
  readonly #leaseEndsMs = new WeakMap<Row, number>()

  constructor(member: Member) {
    this.#member = member
  }

  /**
   * Queues an operation for the next entry. Responds with an error if this member is not the leader, or is
   * overloaded.
   */
  submit(operation: Operation, respond: Responder): void {
    if (this.#member.raft.role.kind !== 'leader') return respond(redirect(this.#member))

    const limitFactor = limitFactorOf(operation)
    const isFull =
      this.#waiting.length >= limitFactor * PENDING_WRITES_MAX ||
      this.#waitingBytes >= limitFactor * effectiveLimit(this.#member, UNCOMMITTED_BYTES_MAX)
    if (isFull) return respond(BUSY)

    const text = JSON.stringify(operation)
    this.#waiting.push({ operation, text, respond })
    this.#waitingBytes += text.length
    if (this.#mayPropose()) this.#member.wake()
  }

  /** Packs the waiting writes into entries, and proposes them. */
  proposeWaiting(): void {
    const { raft, settings } = this.#member
    while (this.#mayPropose()) {
      const texts: string[] = []
      let bytes = 0
      for (const { text } of this.#waiting) {
        if (bytes >= settings.entryBytesMax) break
        texts.push(text)
        bytes += text.length
      }

      const quota = quotaOf(this.#member)
      const index = propose(raft, { data: entryData(quota, texts) })
      if (typeof index !== 'number') return
      this.#waitingBytes -= bytes
      this.#proposed.push({ index, quota, writes: this.#waiting.splice(0, texts.length) })
    }
  }

  /**
   * Checks whether the waiting writes should be proposed now. While an entry is in flight, a second one is
   * worth its messages and syncs only if it is full, or has as many writes as the first.
   */
  #mayPropose(): boolean {
    if (this.#proposed.length >= ENTRIES_IN_FLIGHT_MAX) return false
    const isFull = this.#waitingBytes >= this.#member.settings.entryBytesMax
    return isFull || this.#waiting.length >= (this.#proposed[0]?.writes.length ?? 1)
  }

  /** Applies a committed entry, and responds to its writes if this member proposed it. */
  apply({ index, data }: Entry): void {
    const { store } = this.#member
    const [own] = this.#proposed
    if (own?.index !== index) {
      store.apply(data)
      return
    }

    this.#proposed.shift()
    const operations = own.writes.map(({ operation }) => operation)
    store.execute(operations, own.quota).forEach((result, i) => own.writes[i]?.respond(result))
  }

  /**
   * Fails all pending writes with `control/no-leader`, which names the new leader if it is known. Their
   * outcome is unknown, because another leader may commit the proposed entries or overwrite them.
   */
  abandon(): void {
    const all = [...this.#proposed.splice(0).flatMap(({ writes }) => writes), ...this.#waiting.splice(0)]
    this.#waitingBytes = 0
    for (const { respond } of all) respond(redirect(this.#member))
  }

  /**
   * Proposes the expiry of overdue leases. Each member counts a lease's TTL from when it first sees the grant
   * or renewal, which is after the client's call, so a lease never ends early.
   */
  expireLeases(nowMs: number): void {
    const { raft, store } = this.#member
    for (const row of store.leases.rows.values()) {
      const endsMs = this.#leaseEndsMs.get(row)
      if (endsMs === undefined) {
        // The row's value is the TTL. Lengthen it by the most that the client's clock may disagree with this
        // one.
        this.#leaseEndsMs.set(row, nowMs + Number(row.value) * DRIFT)
      } else if (nowMs >= endsMs && raft.role.kind === 'leader') {
        // Suspend the deadline while the expiry is pending. Restore it afterwards, so that a failed one is
        // retried.
        this.#leaseEndsMs.set(row, Number.POSITIVE_INFINITY)
        this.submit({ kind: 'expire', lease: row.key, revision: row.revision }, () =>
          this.#leaseEndsMs.set(row, endsMs),
        )
      }
    }
  }
}

/**
 * Returns the factor by which an operation may exceed the queue limits. Renewals may exceed them, so that
 * overload does not end a live client's lease. Expiries have no limit, so that overload does not preserve a
 * dead client's lease; at most one is queued for each lease.
 */
function limitFactorOf(operation: Operation): number {
  if (operation.kind !== 'run') return Number.POSITIVE_INFINITY
  return operation.commands.every(({ kind }) => kind === 'renew') ? 2 : 1
}
