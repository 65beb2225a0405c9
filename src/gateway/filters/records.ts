/**
 * The records of filters at the replicas (link/filter-records.ts). Two replicas hold each record. The filter's id says which two, so all
 * gateways that see the same replicas choose the same. A gateway that does not know a filter asks all of them.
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
/** Pause between two checks for replicas that can be asked. */
const LOOK_MS = 20
/** One pause of the gateway itself can make all answers of an attempt late. */
const LOOKS_MIN = 3
const SILENT_MS = gatewayLimits.statusTimeoutMs.value

export interface FilterRecords {
  /** The newest record; `unknown` if too few replicas can be asked to know that there is none. */
  find(id: string, asker: Asker): Promise<FilterWord | 'unknown'>
  /** Two replicas hold this record now, or one if there is no other. A newer one that they know is returned. */
  keep(id: string, record: FilterRecord, asker: Asker): Promise<FilterRecord | 'ended' | 'unknown'>
  /** Whether there was such a filter; `unknown` as above. */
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
  /** Replicas that are not silent, or all replicas if every one is silent. */
  const alive = (): Link[] => {
    const all = links.all('replica')
    const heard = all.filter((link) => clock.nowMs() - (link.heard()?.atMs ?? 0) <= SILENT_MS)
    return heard.length > 0 ? heard : all
  }
  /** A gateway that was started a moment ago is not linked to all replicas yet. */
  const patiently = async <T>(look: () => Promise<T>, { signal }: Asker): Promise<T> => {
    const untilMs = clock.nowMs() + WAIT_MS
    for (let looks = 1; ; looks++) {
      const word = await look()
      if (word !== 'unknown' || (looks >= LOOKS_MIN && clock.nowMs() >= untilMs) || signal.aborted)
        return word
      await clock.sleep(LOOK_MS)
    }
  }
  /** Undefined if the replica does not answer. */
  const ask = async (link: Link, asked: FilterAsk, asker: Asker): Promise<FilterWord | undefined> => {
    const outcome = await link.ask(
      { body: utf8(JSON.stringify(asked)), deadlineMs: RECORD_TIMEOUT_MS },
      asker,
    )
    const text = outcome.kind === 'answer' ? responseText(outcome.answer) : undefined
    return text === undefined ? undefined : (JSON.parse(text) as { readonly result: FilterWord }).result
  }
  /** A replica that has been away for longer than a filter lasts has none. */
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
 * One stream of each replica, in an order that depends on the id. The second is of another feed if there is one,
 * because all replicas of a generation or a site may stop at once.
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
