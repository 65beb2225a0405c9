/**
 * Stores filter records on replicas (cluster/link/filter-records.ts). Each record is kept on two replicas, chosen by
 * rendezvous hashing of the filter id, so all gateways that see the same replicas choose the same two. A
 * gateway that has not cached a filter queries all replicas. Two masters get a copy, and take the replicas'
 * place while none responds.
 */
import { utf8 } from '#base/lib/bytes.ts'
import type { FilterRequest, FilterRecord, FilterStatus } from '#cluster/link/filter-records.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Caller } from '#cluster/link/requests.ts'
import type { Clock } from '#base/io/clock.ts'
import { feedOf, type Links } from '#gateway/routing/links.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { StatusTimestamps } from '#gateway/status/status-timestamps.ts'
import { responseText } from '#cluster/link/codec/response.ts'
import { isResponsive, isStalled } from '#gateway/routing/members.ts'
import type { MemberRole } from '#cluster/link/directory.ts'

const COPIES = 2
/** A replica has this long to acknowledge a filter record, plus the network's timeout. Then another one is tried. */
const RECORD_TIMEOUT_MS = 300
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Interval between retries while too few replicas are reachable. */
const RETRY_INTERVAL_MS = 20
/**
 * Minimum number of attempts: a single pause of the gateway itself can make all requests of one attempt time
 * out.
 */
const ATTEMPTS_MIN = 3
const SILENT_MS = gatewayLimits.statusTimeoutMs.value

export interface FilterRecords {
  /**
   * Returns the newest record, or `unknown` if too few replicas are reachable to rule out that one exists.
   * Until `untilMs`, it waits for replicas that have stalled.
   */
  find(id: string, caller: Caller, untilMs?: number): Promise<FilterStatus | 'unknown'>
  /**
   * Stores the record on two replicas, or on one if there is no other. If they have a newer record, returns
   * that one.
   */
  keep(id: string, record: FilterRecord, caller: Caller): Promise<FilterRecord | 'ended' | 'unknown'>
  /** Deletes a filter and returns whether it existed, or `unknown` as `find` does. */
  end(id: string, caller: Caller, untilMs?: number): Promise<boolean | 'unknown'>
  /** Returns true while no replica responds at all. */
  isOffline(): boolean
}

export function createFilterRecords({
  links,
  clock,
  times,
}: {
  readonly times: StatusTimestamps
  readonly links: Pick<Links, 'all' | 'members'>
  readonly clock: Clock
}): FilterRecords {
  const responsive = (role: MemberRole = 'replica'): Link[] =>
    links.all(role).filter((link) => isResponsive(link, clock))
  /** Returns the responsive replicas, or else the responsive masters, or else all replicas. */
  const alive = (): Link[] =>
    [responsive(), responsive('master')].find(({ length }) => length > 0) ?? links.all('replica')
  const hasStalled = (): boolean => links.all('replica').some((link) => isStalled(link, clock))
  /**
   * Retries while the result is `unknown`: a gateway that has just started is not yet connected to all
   * replicas.
   */
  const withRetries = async <T>(
    attempt: () => Promise<T>,
    { signal }: Caller,
    stallUntilMs = 0,
  ): Promise<T> => {
    let untilMs = clock.nowMs() + WAIT_MS
    for (let attempts = 1; ; attempts++) {
      const reply = await attempt()
      if (clock.nowMs() < stallUntilMs && hasStalled()) untilMs = clock.nowMs() + SILENT_MS
      if (reply !== 'unknown' || (attempts >= ATTEMPTS_MIN && clock.nowMs() >= untilMs) || signal.aborted)
        return reply
      await clock.sleep(RETRY_INTERVAL_MS)
    }
  }
  /** Sends one request to a replica. Returns undefined if it does not respond. */
  const query = async (
    link: Link,
    request: FilterRequest,
    caller: Caller,
  ): Promise<FilterStatus | undefined> => {
    const outcome = await link.request(
      { body: utf8(JSON.stringify(request)), deadlineMs: RECORD_TIMEOUT_MS + link.roundTrip.timeoutMs() },
      caller,
    )
    const text = outcome.kind === 'response' ? responseText(outcome.response) : undefined
    return text === undefined ? undefined : (JSON.parse(text) as { readonly result: FilterStatus }).result
  }
  /** A replica that has been down for longer than the filter timeout holds no records. */
  const mayHoldRecords = (group: string): boolean =>
    times.isResponsive(group) ||
    1_000 * (times.stateSeconds(group) ?? times.upSeconds()) <= gatewayLimits.filterTimeoutMs.value
  const queryAll = async (request: FilterRequest, caller: Caller): Promise<FilterStatus | 'unknown'> => {
    const streams = [...new Set([...alive(), ...responsive('master')])]
    const replies = await Promise.all(streams.map((link) => query(link, request, caller)))
    const reply = newestOf(replies)
    if (reply !== null) return reply
    const holders = links.members('replica').filter(mayHoldRecords)
    const silent = holders.filter((group) => {
      const own = streams.filter((link, i) => link.group === group && replies[i] !== undefined)
      return own.length === 0 || own.length < (own[0]?.member.streams ?? 1)
    })
    const isRuledOut =
      holders.length === 0 ? replies.includes(null) : silent.length < Math.min(COPIES, holders.length)
    return isRuledOut ? null : 'unknown'
  }
  /** Nothing waits for these copies, because a master may be busy with a block. */
  const copyToMasters = (id: string, record: FilterRecord | 'ended', { callerKey }: Caller): void => {
    const request: FilterRequest =
      record === 'ended' ? { request: 'end', id } : { request: 'keep', id, record }
    for (const link of holdersOf(id, responsive('master')).slice(0, COPIES))
      void query(link, request, { callerKey, signal: new AbortController().signal })
  }
  const keep: FilterRecords['keep'] = async (id, record, caller) => {
    const rest = holdersOf(id, alive())
    const replies: FilterStatus[] = []
    while (replies.length < COPIES && rest.length > 0) {
      const pending = rest.splice(0, COPIES - replies.length)
      const some = await Promise.all(
        pending.map((link) => query(link, { request: 'keep', id, record }, caller)),
      )
      replies.push(...some.filter((reply) => reply !== undefined))
    }
    const newest = newestOf(replies)
    if (newest === null) return 'unknown'
    // Write again if one of the replicas lacks the newest record.
    const isSame = newest === 'ended' || replies.every((reply) => readsOf(reply) === newest.reads)
    if (!isSame) return keep(id, newest, caller)
    if (responsive().length > 0) copyToMasters(id, newest, caller)
    return newest
  }
  return {
    keep: (id, record, caller) => withRetries(() => keep(id, record, caller), caller),
    find: (id, caller, untilMs) =>
      withRetries(() => queryAll({ request: 'find', id }, caller), caller, untilMs),
    isOffline: () => responsive().length === 0,
    async end(id, caller, untilMs) {
      const reply = await withRetries(() => queryAll({ request: 'end', id }, caller), caller, untilMs)
      return reply === 'unknown' ? reply : reply !== null && reply !== 'ended'
    },
  }
}

/**
 * Orders the replicas for a filter id, with one stream for each. The second replica is from another feed if
 * possible, because all replicas of a generation or a site may stop at once. On-demand replicas come last, because
 * an autoscaler removes several at a time.
 */
function holdersOf(id: string, streams: readonly Link[]): Link[] {
  const isOnDemand = ({ member }: Link): number => Number(member.isOnDemand === true)
  const ranked = streams
    .map((link) => ({ link, rank: rankOf(`${link.address} ${id}`) }))
    .toSorted((a, b) => isOnDemand(a.link) - isOnDemand(b.link) || a.rank - b.rank)
    .map(({ link }) => link)
  const holders = ranked.filter(({ group }, i) => ranked.findIndex((other) => other.group === group) === i)
  const feeds = holders.map(({ member }) => feedOf(member))
  const apart = feeds.findIndex((feed) => feed !== feeds[0])
  if (apart > 1) holders.splice(1, 0, ...holders.splice(apart, 1))
  return holders
}

/** Rendezvous hashing: a replica that joins or leaves changes the holders of few filters. */
function rankOf(text: string): number {
  let hash = 0x811c9dc5 // FNV-1a
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
  return hash >>> 0
}

function newestOf(replies: readonly (FilterStatus | undefined)[]): FilterStatus {
  if (replies.includes('ended')) return 'ended'
  return replies.reduce<FilterStatus>(
    (newest, reply) => (readsOf(reply) > readsOf(newest) ? (reply ?? null) : newest),
    null,
  )
}

function readsOf(reply: FilterStatus | undefined): number {
  return typeof reply === 'object' && reply !== null ? reply.reads : -1
}
