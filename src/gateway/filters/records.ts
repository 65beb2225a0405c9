/**
 * Stores the *records* of polling filters, which have a filter's criteria and the point up to which it has
 * been polled. Each record is kept on two replicas, chosen by rendezvous hashing of the filter id, so all
 * gateways that see the same replicas choose the same two. A gateway that has not cached a filter queries all
 * replicas. Two masters also get a copy, and store the records instead of the replicas while no replica
 * responds.
 *
 * A gateway has one link, or *stream*, to each RPC thread of a replica, and `Link.group` identifies the
 * replica. A replica is *stalled* if it is connected and was ready, but its periodic status is overdue.
 */
import { utf8 } from '#base/lib/bytes.ts'
import type { FilterRequest, FilterRecord, FilterStatus } from '#cluster/link/filter-records.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Caller } from '#cluster/link/requests.ts'
import { type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import type { Clock } from '#base/io/clock.ts'
import { feedOf, type Links } from '#gateway/routing/links.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { StatusTimestamps } from '#gateway/status/status-timestamps.ts'
import { responseText } from '#cluster/link/codec/response.ts'
import { isResponsive, isStalled } from '#gateway/routing/members.ts'
import type { MemberRole } from '#cluster/link/directory.ts'

/** The number of replicas, and of masters, that store each record. */
const COPIES = 2
/** A replica has this long to acknowledge a filter record, plus the network's timeout. Then another one is tried. */
const RECORD_TIMEOUT_MS = 300
/** How long an operation is retried while too few replicas are reachable. */
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Interval between retries while too few replicas are reachable. */
const RETRY_INTERVAL_MS = 20
/**
 * Minimum number of attempts: a single pause of the gateway itself can make all requests of one attempt time
 * out.
 */
const ATTEMPTS_MIN = 3
/** How long an operation is still retried after a replica was last seen to be stalled. */
const SILENT_MS = gatewayLimits.statusTimeoutMs.value

export interface FilterRecords {
  /**
   * Returns the newest record, or `unknown` if too few replicas are reachable to rule out that one exists.
   * Until `untilMs`, it waits for replicas that are busy or have stalled.
   */
  find(id: string, caller: Caller, untilMs?: number): Promise<FilterStatus | 'unknown'>
  /**
   * Stores the record on two replicas, or on one if there is no other, and returns the newest record that
   * they have. Returns `ended` if the filter was uninstalled, and `unknown` if no member has stored the
   * record. Until `untilMs`, it waits for members that are busy.
   *
   * @throws RpcFailure if the filter is new, and its caller's other filters leave no room for it on any member
   */
  keep(
    id: string,
    record: FilterRecord,
    caller: Caller,
    untilMs?: number,
  ): Promise<FilterRecord | 'ended' | 'unknown'>
  /** Deletes a filter and returns whether it existed, or `unknown` as `find` does. */
  end(id: string, caller: Caller, untilMs?: number): Promise<boolean | 'unknown'>
  /** Returns true while no replica responds at all. */
  isOffline(): boolean
}

/** One attempt at an operation, which may ask several members. */
interface Attempt {
  readonly caller: Caller
  readonly timeoutMs: number
  /** Set if a member has not responded in time, although it still sends its status. */
  isBusy: boolean
}

interface Reply {
  readonly result?: FilterStatus
  readonly error?: RpcError
}

export interface FilterRecordsDeps {
  readonly times: StatusTimestamps
  readonly links: Pick<Links, 'all' | 'members'>
  readonly clock: Clock
}

export function createFilterRecords({ links, clock, times }: FilterRecordsDeps): FilterRecords {
  const responsive = (role: MemberRole = 'replica'): Link[] =>
    links.all(role).filter((link) => isResponsive(link, clock))

  /** Returns the responsive replicas, or else the responsive masters, or else all replicas. */
  const alive = (): Link[] => {
    const replicas = responsive()
    if (replicas.length > 0) return replicas

    const masters = responsive('master')
    return masters.length > 0 ? masters : links.all('replica')
  }

  const hasStalled = (): boolean => links.all('replica').some((link) => isStalled(link, clock))

  /**
   * Retries while the result is `unknown`, because a gateway that has just started is not yet connected to all
   * replicas. A member that is busy extends the retries until `busyUntilMs`, and gets twice the time in each. A
   * stalled replica extends them until `stallUntilMs`.
   */
  const withRetries = async <T>(
    run: (attempt: Attempt) => Promise<T>,
    caller: Caller,
    {
      busyUntilMs = 0,
      stallUntilMs = 0,
    }: { busyUntilMs?: number | undefined; stallUntilMs?: number | undefined },
  ): Promise<T> => {
    let untilMs = clock.nowMs() + WAIT_MS
    let timeoutMs = RECORD_TIMEOUT_MS
    for (let attempts = 1; ; attempts++) {
      const attempt: Attempt = { caller, timeoutMs, isBusy: false }
      const reply = await run(attempt)
      if (clock.nowMs() < stallUntilMs && hasStalled()) untilMs = clock.nowMs() + SILENT_MS

      const leftMs = attempt.isBusy ? Math.floor(busyUntilMs - clock.nowMs()) : 0
      timeoutMs = Math.max(RECORD_TIMEOUT_MS, Math.min(2 * timeoutMs, leftMs))
      const isExhausted = attempts >= ATTEMPTS_MIN && clock.nowMs() >= untilMs && leftMs <= 0
      if (reply !== 'unknown' || isExhausted || caller.signal.aborted) return reply

      await clock.sleep(RETRY_INTERVAL_MS)
    }
  }

  /** Sends one request to a member. Its reply is empty if it does not respond. */
  const send = async (link: Link, request: FilterRequest, attempt: Attempt): Promise<Reply> => {
    const outcome = await link.request(
      { body: utf8(JSON.stringify(request)), deadlineMs: attempt.timeoutMs + link.roundTrip.timeoutMs() },
      attempt.caller,
    )
    if (outcome.kind === 'late' && isResponsive(link, clock)) attempt.isBusy = true

    const text = outcome.kind === 'response' ? responseText(outcome.response) : undefined
    return text === undefined ? {} : (JSON.parse(text) as Reply)
  }

  /**
   * Returns false for a replica that has been down for longer than the filter timeout, whose records have all
   * expired. One that has never connected counts as down since this gateway started.
   */
  const mayHoldRecords = (group: string): boolean =>
    times.isResponsive(group) ||
    1_000 * (times.stateSeconds(group) ?? times.upSeconds()) <= gatewayLimits.filterTimeoutMs.value

  /** Sends a request to all members, and returns the newest record, or `unknown` if its absence is not certain. */
  const queryAll = async (request: FilterRequest, attempt: Attempt): Promise<FilterStatus | 'unknown'> => {
    const streams = [...new Set([...alive(), ...responsive('master')])]
    const replies = await Promise.all(
      streams.map(async (link) => (await send(link, request, attempt)).result),
    )
    const newest = newestOf(replies)
    if (newest !== null) return newest

    // No member has returned a record. If no replica can have one, a single reply is enough to confirm that.
    const replicas = links.members('replica').filter(mayHoldRecords)
    if (replicas.length === 0) return replies.includes(null) ? null : 'unknown'

    // Otherwise the record may still exist if all of its copies could be on replicas that have not responded. Each
    // stream of a replica has its own store, so all of them must have responded.
    const silent = replicas.filter((group) => {
      const responded = streams.filter((link, i) => link.group === group && replies[i] !== undefined)
      return responded.length === 0 || responded.length < (responded[0]?.member.streams ?? 1)
    })
    return silent.length < Math.min(COPIES, replicas.length) ? null : 'unknown'
  }

  /** Sends a record to two masters. It does not wait for them, because a master may be busy with a block. */
  const copyToMasters = (id: string, record: FilterRecord | 'ended', { callerKey }: Caller): void => {
    const request: FilterRequest =
      record === 'ended' ? { request: 'end', id } : { request: 'keep', id, record }
    const caller = { callerKey, signal: new AbortController().signal }
    for (const link of rankForFilter(id, responsive('master')).slice(0, COPIES))
      void send(link, request, { caller, timeoutMs: RECORD_TIMEOUT_MS, isBusy: false })
  }

  const keep = async (
    id: string,
    record: FilterRecord,
    attempt: Attempt,
  ): ReturnType<FilterRecords['keep']> => {
    // Go through the members in their order for this filter, until enough of them have responded.
    const untried = rankForFilter(id, alive())
    const replies: FilterStatus[] = []
    const errors: (RpcError | undefined)[] = []
    while (replies.length < COPIES && untried.length > 0) {
      const targets = untried.splice(0, COPIES - replies.length)
      const results = await Promise.all(
        targets.map((link) => send(link, { request: 'keep', id, record }, attempt)),
      )
      for (const { result, error } of results) {
        if (result !== undefined) replies.push(result)
        errors.push(error)
      }
    }

    const [error] = errors
    if (record.reads === 0 && error !== undefined && !errors.includes(undefined)) throw new RpcFailure(error)

    const newest = newestOf(replies)
    if (newest === null) return 'unknown'

    // Write again if one of the replicas lacks the newest record.
    const isSame = newest === 'ended' || replies.every((reply) => readsOf(reply) === newest.reads)
    if (!isSame) return keep(id, newest, attempt)

    if (responsive().length > 0) copyToMasters(id, newest, attempt.caller)
    return newest
  }

  const query = (request: FilterRequest, caller: Caller, untilMs: number | undefined) =>
    withRetries((attempt) => queryAll(request, attempt), caller, {
      busyUntilMs: untilMs,
      stallUntilMs: untilMs,
    })

  return {
    keep: (id, record, caller, untilMs) =>
      withRetries((attempt) => keep(id, record, attempt), caller, { busyUntilMs: untilMs }),
    find: (id, caller, untilMs) => query({ request: 'find', id }, caller, untilMs),
    isOffline: () => responsive().length === 0,
    async end(id, caller, untilMs) {
      const reply = await query({ request: 'end', id }, caller, untilMs)
      return reply === 'unknown' ? reply : reply !== null && reply !== 'ended'
    },
  }
}

/**
 * Ranks the members for a filter id by rendezvous hashing, and returns one stream of each. The second is from
 * another feed than the first if possible, because all replicas of a generation or a site may stop at once.
 * On-demand replicas come last, because an autoscaler removes several at a time.
 */
function rankForFilter(id: string, streams: readonly Link[]): Link[] {
  const isOnDemand = ({ member }: Link): number => Number(member.isOnDemand === true)
  const ranked = streams
    .map((link) => ({ link, rank: rankOf(`${link.address} ${id}`) }))
    .toSorted((a, b) => isOnDemand(a.link) - isOnDemand(b.link) || a.rank - b.rank)
    .map(({ link }) => link)

  // Keep the first stream of each member.
  const members = ranked.filter(({ group }, i) => ranked.findIndex((other) => other.group === group) === i)

  // Move the first member of another feed to the second position.
  const feeds = members.map(({ member }) => feedOf(member))
  const otherFeedAt = feeds.findIndex((feed) => feed !== feeds[0])
  if (otherFeedAt > 1) {
    const moved = members.splice(otherFeedAt, 1)
    members.splice(1, 0, ...moved)
  }
  return members
}

/** Computes the score for rendezvous hashing, with which few filters move when a replica joins or leaves. */
function rankOf(text: string): number {
  let hash = 0x811c9dc5 // FNV-1a
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
  return hash >>> 0
}

/** Returns `ended` if any member has reported that, or else the newest record, or null if there is none. */
function newestOf(replies: readonly (FilterStatus | undefined)[]): FilterStatus {
  if (replies.includes('ended')) return 'ended'
  return replies.reduce<FilterStatus>(
    (newest, reply) => (readsOf(reply) > readsOf(newest) ? (reply ?? null) : newest),
    null,
  )
}

/**
 * Returns the version of the record in a reply, or -1 if it has none. The version, `reads`, grows with each
 * poll.
 */
function readsOf(reply: FilterStatus | undefined): number {
  return typeof reply === 'object' && reply !== null ? reply.reads : -1
}
