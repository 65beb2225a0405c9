/**
 * Enforces the limits of API keys across a gateway group (docs/reference/api-keys.md#limits-across-gateways).
 * Limits apply to an *account*: one API key or, for an *anonymous* account, one IP address without a key.
 *
 * Ten times a second, each gateway reports what its accounts have spent and how many WebSockets they have.
 * The coordinator adds the spending to one token bucket for each account, and replies with the buckets that
 * have changed. A gateway checks requests against its copy of these buckets as well as against its own, so it
 * never waits for a reply.
 *
 * A bucket is represented by the time at which it will be full again, as in the generic cell rate algorithm
 * (GCRA). A cost is expressed as the milliseconds that the account's rate needs to refill it, so the
 * coordinator needs no key table.
 *
 * Invariant: no bucket has fewer tokens than an exact one that saw every request without delay. Lost, late
 * and repeated messages therefore make the limit more lenient, and never reject a caller who is within it.
 */
import { ANONYMOUS } from '#cluster/control/client/api-keys.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Account } from './token-bucket.ts'

export const REPORT_INTERVAL_MS = 100
/**
 * The delay that is allowed for a report. Spending is added to a bucket as if it had happened this long ago.
 * If a report is even older, its spending is reduced by what the bucket would have refilled in the extra
 * time.
 */
const DELAY_MS = 500
/**
 * The age at which a report is ignored, and at which the WebSockets of a gateway that has stopped reporting
 * no longer count.
 */
const SILENCE_MS = 1_000
/** The size limits of the two lists in one message. A typical entry takes 30 bytes. */
const BUCKETS_BYTES_MAX = 24 * 1024
const SOCKETS_BYTES_MAX = 8 * 1024
const ENTRY_OVERHEAD_BYTES = 18
/**
 * The most anonymous accounts that have a bucket. Accounts with a key need no limit, because the key table
 * bounds them.
 */
const ADDRESSES_MAX = 65_536
/** The most anonymous accounts whose buckets wait to be sent to one gateway. */
const UNSENT_ADDRESSES_MAX = 1_024

/** Values by `Account.id`. */
type Entries = readonly (readonly [id: string, value: number])[]

/** A gateway's periodic report to the coordinator. */
export interface UsageReport {
  readonly kind: 'usage'
  /** The id of the gateway, which is the same for all of its processes. */
  readonly gateway: string
  /** When the report was sent, by the sender's clock. */
  readonly sentMs: number
  /**
   * The coordinator that replied last, and a time on its clock that is no later than any of the reported
   * spending.
   */
  readonly since: { readonly coordinator: string; readonly ms: number } | undefined
  /** The spending since the previous report, in milliseconds of each account's rate. */
  readonly spentMs: Entries
  readonly sockets: Entries
}

/** The coordinator's reply to a `UsageReport`. */
export interface UsageReply {
  readonly kind: 'usageReply'
  readonly coordinator: string
  /** When the reply was made, by the coordinator's clock. */
  readonly nowMs: number
  /** The report's `sentMs`. */
  readonly sentMs: number
  /** The time until each bucket is full. */
  readonly refillMs: Entries
  /** The WebSockets at the other gateways. */
  readonly sockets: Entries
}

/**
 * The gateway's side of the protocol: it reports spending, and keeps a copy of the group's buckets. Each
 * worker has one.
 */
export class GroupLimits {
  readonly #gateway: string
  readonly #clock: Clock
  readonly #buckets = new Buckets()
  /** The spending since the last report, by account. */
  readonly #spentMs = new Map<string, number>()
  readonly #withSockets = new Set<Account>()
  #reportedMs = -Infinity

  /** The newest reply, and a lower bound on how far the coordinator's clock is ahead of this one. */
  #reply: Pick<UsageReply, 'coordinator' | 'sentMs'> & { readonly clockOffsetMs: number }
  /** The WebSockets at the other gateways, by account. */
  #sockets: ReadonlyMap<string, number> = new Map()

  /** @param gateway the id of the whole gateway, which all its workers share */
  constructor(gateway: string, clock: Clock) {
    this.#gateway = gateway
    this.#clock = clock
    this.#reply = { coordinator: '', sentMs: -Infinity, clockOffsetMs: -Infinity }
  }

  /**
   * Returns the time until the group's bucket has `units` tokens. A cost above the account's burst size needs
   * only a full bucket.
   */
  waitMs(account: Account, units: number, nowMs: number): number {
    const { rate } = account.terms
    if (rate === undefined) return 0

    // The bucket has enough tokens this long before it is full: the time in which it refills those that are
    // not needed.
    const spareMs = (Math.max(0, account.burst - units) * 1_000) / rate
    return Math.max(0, this.#buckets.fullAtMs(account.id) - nowMs - spareMs)
  }

  /** Deducts units from the local copy of the group's bucket, and records them for the next report. */
  spend({ id, terms: { rate } }: Account, units: number): void {
    if (rate === undefined || units === 0) return

    const costMs = (units * 1_000) / rate
    this.#buckets.add(id, costMs, this.#clock.nowMs())
    if (hasCapacity(this.#spentMs, id, ADDRESSES_MAX))
      this.#spentMs.set(id, (this.#spentMs.get(id) ?? 0) + costMs)
  }

  socketOpened(account: Account): void {
    this.#withSockets.add(account)
  }

  /** Returns the account's WebSockets at other gateways, or 0 if the coordinator has not replied recently. */
  socketsElsewhere({ id }: Account): number {
    return this.#clock.nowMs() < this.#reply.sentMs + SILENCE_MS ? (this.#sockets.get(id) ?? 0) : 0
  }

  /** Returns the next report. Call it regularly, even without a coordinator, because it also forgets idle accounts. */
  report(): UsageReport {
    const sentMs = this.#clock.nowMs()
    const { coordinator, clockOffsetMs } = this.#reply
    const sinceMs = this.#reportedMs + clockOffsetMs
    const spentMs = [...this.#spentMs].map(([id, ms]) => [id, Math.floor(ms * 1_000) / 1_000] as const)

    const sockets: [string, number][] = []
    for (const account of this.#withSockets) {
      if (account.sockets.size === 0) this.#withSockets.delete(account)
      else if (account.terms.sockets !== undefined) sockets.push([account.id, account.sockets.size])
    }

    this.#spentMs.clear()
    this.#buckets.sweep(sentMs)
    this.#reportedMs = sentMs

    return {
      kind: 'usage',
      gateway: this.#gateway,
      sentMs,
      since: Number.isFinite(sinceMs) ? { coordinator, ms: sinceMs } : undefined,
      spentMs: largest(spentMs, BUCKETS_BYTES_MAX),
      sockets: largest(sockets, SOCKETS_BYTES_MAX),
    }
  }

  /** Applies the coordinator's reply to the local copies of the buckets and of the WebSocket counts. */
  receive({ coordinator, nowMs, sentMs, refillMs, sockets }: UsageReply): void {
    // The reply was made at some time between `sentMs` and now. Both clock conversions below assume whichever
    // of these two makes the limit more lenient.
    for (const [id, ms] of refillMs) this.#buckets.raise(id, sentMs + ms)

    // Take nothing else from a reply that a newer one has overtaken.
    if (sentMs < this.#reply.sentMs) return
    this.#reply = { coordinator, sentMs, clockOffsetMs: nowMs - this.#clock.nowMs() }
    this.#sockets = new Map(sockets)
  }
}

/**
 * Returns one report for several workers of a gateway.
 *
 * @param sockets the WebSockets of all its workers
 */
export function mergeReports(
  newest: UsageReport,
  earlier: readonly UsageReport[],
  sockets: Entries,
): UsageReport {
  // Date the spending by its oldest part. Drop what cannot be dated on the same coordinator's clock.
  const spending = [...earlier, newest].filter(({ spentMs }) => spentMs.length > 0)
  const [first] = [...spending.toReversed(), newest, ...earlier].flatMap(({ since }) => since ?? [])
  const dated = spending.filter(({ since }) => since?.coordinator === first?.coordinator)
  const since = first && { ...first, ms: Math.min(first.ms, ...dated.flatMap((one) => one.since?.ms ?? [])) }

  return {
    ...newest,
    since,
    spentMs: largest(summed(dated.flatMap(({ spentMs }) => spentMs)), BUCKETS_BYTES_MAX),
    sockets: largest(summed(sockets), SOCKETS_BYTES_MAX),
  }
}

/** Adds up the values of each account, to the precision of a report. */
function summed(entries: Entries): Entries {
  const sums = new Map<string, number>()
  for (const [id, value] of entries) sums.set(id, (sums.get(id) ?? 0) + value)
  return [...sums].map(([id, sum]) => [id, Math.round(sum * 1_000) / 1_000])
}

/** The coordinator's record of one process that reports to it. */
interface Reporter {
  readonly gateway: string
  /** The accounts whose buckets have changed since the last reply to this process. */
  readonly unsent: Set<string>
  sentMs: number
  receivedMs: number
  sockets: Entries
}

/** The coordinator's side of the protocol: it adds up the reports of all gateways. */
export class GroupUsage {
  readonly #id: string
  readonly #clock: Clock
  readonly #buckets = new Buckets()
  readonly #reporters = new Map<string, Reporter>()
  /** For each account, its WebSockets by gateway. */
  readonly #sockets = new Map<string, Map<string, number>>()

  /**
   * @param id identifies this run of the process, because times from its clock mean nothing to another run
   */
  constructor(id: string, clock: Clock) {
    this.#id = id
    this.#clock = clock
  }

  /**
   * Adds the report of the process `from`, and returns the reply. Returns undefined if this report or a newer
   * one has already arrived by another route.
   */
  receive(from: string, report: UsageReport): UsageReply | undefined {
    const nowMs = this.#clock.nowMs()
    const { sentMs, since } = report
    const reporter = this.#reporterOf(from, report.gateway, nowMs)
    if (sentMs <= reporter.sentMs) return undefined
    reporter.sentMs = sentMs
    reporter.receivedMs = nowMs

    // Ignore the contents of a report that is too old, or whose age is unknown because the coordinator has
    // changed.
    const ageMs = since?.coordinator === this.#id ? nowMs - since.ms : Infinity
    if (ageMs < SILENCE_MS) {
      this.#addSpending(report.spentMs, Math.max(0, ageMs - DELAY_MS), nowMs)
      this.#setSockets(reporter, report.sockets)
    }

    return {
      kind: 'usageReply',
      coordinator: this.#id,
      nowMs,
      sentMs,
      refillMs: this.#takeUnsent(reporter, nowMs),
      sockets: this.#socketsBesides(reporter.gateway),
    }
  }

  /** Forgets full buckets and silent gateways. Call it regularly. */
  sweep(): void {
    const nowMs = this.#clock.nowMs()
    this.#buckets.sweep(nowMs)

    for (const [id, reporter] of this.#reporters) {
      if (nowMs < reporter.receivedMs + SILENCE_MS) continue
      this.#setSockets(reporter, [])
      this.#reporters.delete(id)
    }
  }

  /** Returns the record of a process. A new process starts with all buckets unsent. */
  #reporterOf(id: string, gateway: string, nowMs: number): Reporter {
    const known = this.#reporters.get(id)
    if (known !== undefined) return known

    const reporter = { gateway, unsent: new Set<string>(), sentMs: -Infinity, receivedMs: nowMs, sockets: [] }
    for (const account of this.#buckets.ids())
      if (hasCapacity(reporter.unsent, account, UNSENT_ADDRESSES_MAX)) reporter.unsent.add(account)
    this.#reporters.set(id, reporter)
    return reporter
  }

  /** Adds reported spending, less `lateMs`, to the buckets, and marks those that are not full as unsent. */
  #addSpending(spentMs: Entries, lateMs: number, nowMs: number): void {
    for (const [id, ms] of spentMs) {
      if (ms <= lateMs) continue

      const fullAtMs = this.#buckets.add(id, ms - lateMs, nowMs)
      if (fullAtMs <= nowMs) continue

      for (const { unsent } of this.#reporters.values())
        if (hasCapacity(unsent, id, UNSENT_ADDRESSES_MAX)) unsent.add(id)
    }
  }

  /** Returns as many of a process's unsent buckets as fit into one reply, and marks them as sent. */
  #takeUnsent({ unsent }: Reporter, nowMs: number): Entries {
    const all: [string, number][] = []
    for (const id of unsent) {
      const refillMs = Math.floor(this.#buckets.fullAtMs(id) - nowMs)
      if (refillMs > 0) all.push([id, refillMs])
      else unsent.delete(id)
    }

    const taken = largest(all, BUCKETS_BYTES_MAX)
    for (const [id] of taken) unsent.delete(id)
    return taken
  }

  /** Replaces the WebSocket counts of a process, and updates the sums of its gateway. */
  #setSockets(reporter: Reporter, sockets: Entries): void {
    const add = (id: string, count: number): void => {
      const counts = this.#sockets.get(id) ?? new Map<string, number>()
      const sum = (counts.get(reporter.gateway) ?? 0) + count
      if (sum === 0) counts.delete(reporter.gateway)
      else counts.set(reporter.gateway, sum)
      if (counts.size === 0) this.#sockets.delete(id)
      else this.#sockets.set(id, counts)
    }

    for (const [id, count] of sockets) add(id, count)
    for (const [id, count] of reporter.sockets) add(id, -count)
    reporter.sockets = sockets
  }

  /** Returns each account's WebSockets at all gateways but this one, which counts its own exactly. */
  #socketsBesides(gateway: string): Entries {
    const all: [string, number][] = []
    for (const [id, counts] of this.#sockets) {
      let sum = 0
      for (const [other, count] of counts) if (other !== gateway) sum += count
      if (sum > 0) all.push([id, sum])
    }
    return largest(all, SOCKETS_BYTES_MAX)
  }
}

/** The buckets that are not full, by account. */
class Buckets {
  readonly #fullAtMs = new Map<string, number>()
  #sweptMs = -Infinity

  fullAtMs(id: string): number {
    return this.#fullAtMs.get(id) ?? -Infinity
  }

  ids(): Iterable<string> {
    return this.#fullAtMs.keys()
  }

  /** Adds spending that is at most `DELAY_MS` old, and returns when the bucket is full again. */
  add(id: string, costMs: number, nowMs: number): number {
    const fullAtMs = Math.max(this.fullAtMs(id), nowMs - DELAY_MS) + costMs
    this.raise(id, fullAtMs)
    return fullAtMs
  }

  /** Moves the time at which a bucket is full to `fullAtMs`, unless it is already later. */
  raise(id: string, fullAtMs: number): void {
    if (fullAtMs > this.fullAtMs(id) && hasCapacity(this.#fullAtMs, id, ADDRESSES_MAX))
      this.#fullAtMs.set(id, fullAtMs)
  }

  /** Forgets the buckets that have been full for a while. It runs at most once in `SILENCE_MS`. */
  sweep(nowMs: number): void {
    if (nowMs < this.#sweptMs + SILENCE_MS) return
    this.#sweptMs = nowMs
    for (const [id, fullAtMs] of this.#fullAtMs) if (fullAtMs <= nowMs - DELAY_MS) this.#fullAtMs.delete(id)
  }
}

const ADDRESS_PREFIX = `${ANONYMOUS} `

function isAddress(id: string): boolean {
  return id.startsWith(ADDRESS_PREFIX)
}

/**
 * Returns true if an account may be added to `ids`. The limit applies only to anonymous accounts, so that a flood
 * of addresses cannot displace a key.
 */
function hasCapacity(
  ids: ReadonlySet<string> | ReadonlyMap<string, number>,
  id: string,
  max: number,
): boolean {
  return ids.size < max || !isAddress(id) || ids.has(id)
}

/** Returns the entries that fit. If some do not, keys come before addresses, and large values before small ones. */
function largest(entries: Entries, bytesMax: number): Entries {
  const bytesOf = ([id]: Entries[number]): number => id.length + ENTRY_OVERHEAD_BYTES
  if (entries.reduce((sum, entry) => sum + bytesOf(entry), 0) <= bytesMax) return entries

  const byPriority = entries.toSorted(
    ([a, ofA], [b, ofB]) => Number(isAddress(a)) - Number(isAddress(b)) || ofB - ofA,
  )
  let bytes = 0
  return byPriority.filter((entry) => {
    bytes += bytesOf(entry)
    return bytes <= bytesMax
  })
}
