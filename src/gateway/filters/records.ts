/**
 * Stores filter records on replicas (link/filter-records.ts). Each record is kept on two replicas, chosen by
 * rendezvous hashing of the filter id, so all gateways that see the same replicas choose the same two. A
 * gateway that has not cached a filter queries all replicas.
 */
import { utf8 } from '#lib/bytes.ts'
import type { FilterAsk, FilterRecord, FilterWord } from '#link/filter-records.ts'
import type { Link } from '#link/client.ts'
import type { Asker } from '#link/requests.ts'
import type { Clock } from '#io/clock.ts'
import { feedOf, type Links } from '#gateway/routing/links.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Times } from '#gateway/status/times.ts'
import { responseText } from '#link/codec/response.ts'

const COPIES = 2
/** Timeout for a replica to acknowledge a filter record, after which another replica is tried. */
const RECORD_TIMEOUT_MS = 500
const WAIT_MS = gatewayLimits.headWaitMaxMs.value
/** Interval between retries while too few replicas are reachable. */
const LOOK_MS = 20
/**
 * Minimum number of attempts: a single pause of the gateway itself can make all requests of one attempt time
 * out.
 */
const LOOKS_MIN = 3
const SILENT_MS = gatewayLimits.statusTimeoutMs.value

export interface FilterRecords {
  /**
   * Returns the newest record, or `unknown` if too few replicas are reachable to rule out that one exists.
   */
  find(id: string, asker: Asker): Promise<FilterWord | 'unknown'>
  /**
   * Stores the record on two replicas, or on one if there is no other. If they have a newer record, returns
   * that one.
   */
  keep(id: string, record: FilterRecord, asker: Asker): Promise<FilterRecord | 'ended' | 'unknown'>
  /** Deletes a filter and returns whether it existed, or `unknown` as `find` does. */
  end(id: string, asker: Asker): Promise<boolean | 'unknown'>
}

export function createFilterRecords({
  links,
  clock,
  times,
}: {
  readonly times: Times
  readonly links: Pick<Links, 'all' | 'members'>
  readonly clock: Clock
}): FilterRecords {
  /** Returns the responsive replicas, or all replicas if none is responsive. */
  const alive = (): Link[] => {
    const all = links.all('replica')
    const heard = all.filter((link) => clock.nowMs() - (link.heard()?.atMs ?? 0) <= SILENT_MS)
    return heard.length > 0 ? heard : all
  }
  /**
   * Retries while the result is `unknown`: a gateway that has just started is not yet connected to all
   * replicas.
   */
  const patiently = async <T>(look: () => Promise<T>, { signal }: Asker): Promise<T> => {
    const untilMs = clock.nowMs() + WAIT_MS
    for (let looks = 1; ; looks++) {
      const word = await look()
      if (word !== 'unknown' || (looks >= LOOKS_MIN && clock.nowMs() >= untilMs) || signal.aborted)
        return word
      await clock.sleep(LOOK_MS)
    }
  }
  /** Sends one request to a replica. Returns undefined if it does not respond. */
  const ask = async (link: Link, asked: FilterAsk, asker: Asker): Promise<FilterWord | undefined> => {
    const outcome = await link.ask(
      { body: utf8(JSON.stringify(asked)), deadlineMs: RECORD_TIMEOUT_MS },
      asker,
    )
    const text = outcome.kind === 'answer' ? responseText(outcome.answer) : undefined
    return text === undefined ? undefined : (JSON.parse(text) as { readonly result: FilterWord }).result
  }
  /** A replica that has been down for longer than the filter timeout holds no records. */
  const mayHoldRecords = (group: string): boolean =>
    times.isHeard(group) ||
    1_000 * (times.stateSeconds(group) ?? times.upSeconds()) <= gatewayLimits.filterTimeoutMs.value
  const askAll = async (asked: FilterAsk, asker: Asker): Promise<FilterWord | 'unknown'> => {
    const streams = alive()
    const words = await Promise.all(streams.map((link) => ask(link, asked, asker)))
    const word = newestOf(words)
    if (word !== null) return word
    const holders = links.members('replica').filter(mayHoldRecords)
    const silent = holders.filter((group) => {
      const own = streams.filter((link, i) => link.group === group && words[i] !== undefined)
      return own.length === 0 || own.length < (own[0]?.member.streams ?? 1)
    })
    return silent.length < Math.min(COPIES, holders.length) ? null : 'unknown'
  }
  const keep: FilterRecords['keep'] = async (id, record, asker) => {
    const rest = holdersOf(id, alive())
    const words: FilterWord[] = []
    while (words.length < COPIES && rest.length > 0) {
      const asked = rest.splice(0, COPIES - words.length)
      const some = await Promise.all(asked.map((link) => ask(link, { ask: 'keep', id, record }, asker)))
      words.push(...some.filter((word) => word !== undefined))
    }
    const newest = newestOf(words)
    if (newest === null) return 'unknown'
    // Write again if one of the replicas lacks the newest record.
    const isSame = newest === 'ended' || words.every((word) => readsOf(word) === newest.reads)
    return isSame ? newest : keep(id, newest, asker)
  }
  return {
    keep: (id, record, asker) => patiently(() => keep(id, record, asker), asker),
    find: (id, asker) => patiently(() => askAll({ ask: 'find', id }, asker), asker),
    async end(id, asker) {
      const word = await patiently(() => askAll({ ask: 'end', id }, asker), asker)
      return word === 'unknown' ? word : word !== null && word !== 'ended'
    },
  }
}

/**
 * Orders the replicas for a filter id, with one stream for each. The second replica is from another feed if
 * possible, because all replicas of a generation or a site may stop at once.
 */
function holdersOf(id: string, streams: readonly Link[]): Link[] {
  const ranked = streams
    .map((link) => ({ link, rank: rankOf(`${link.address} ${id}`) }))
    .toSorted((a, b) => a.rank - b.rank)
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

function newestOf(words: readonly (FilterWord | undefined)[]): FilterWord {
  if (words.includes('ended')) return 'ended'
  return words.reduce<FilterWord>(
    (newest, word) => (readsOf(word) > readsOf(newest) ? (word ?? null) : newest),
    null,
  )
}

function readsOf(word: FilterWord | undefined): number {
  return typeof word === 'object' && word !== null ? word.reads : -1
}
