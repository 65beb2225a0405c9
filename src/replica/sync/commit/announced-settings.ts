/**
 * Tracks the nodes' RPC settings, such as their gas caps, and their suggested priority fees (*tips*), which
 * masters announce on the feed. It shares them with the RPC threads. If nodes differ, the lowest limits and
 * the highest fee apply, because every node accepts those. Nothing expires while the feed is silent, so the
 * settings outlast an outage of all masters.
 */
import { type ClientSettings, strictestSettings } from '#ethereum/chain/client-settings.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Logger } from '#base/io/logger.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { FeedRecord, Heartbeat } from '#cluster/feed/records/records.ts'
import type { SharedSettings } from '#store/progress/shared-settings.ts'
import { readRange } from '#base/io/record-log/read-range.ts'
import { MISSED_HEARTBEATS_MAX } from './fork-schedule.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'

/**
 * How many records a starting replica reads again. They include a heartbeat unless the master was catching
 * up.
 */
const RECALLED_RECORDS = 32

/** What one master has announced. */
interface Master {
  settings: ClientSettings
  traceFormat?: TraceFormat | undefined
  /** Its latest suggestion, and the hash of the block that it is for. */
  suggestion: { readonly hash: string; readonly tip: number } | undefined
  /** The value of `#heartbeats` when its last record arrived. */
  seenAt: number
}

export class AnnouncedSettings {
  readonly #shared: SharedSettings
  readonly #log: Logger
  readonly #onTraceFormats: ((formats: readonly TraceFormat[]) => void) | undefined

  readonly #masters = new Map<string, Master>()
  /** The number of heartbeats from all masters so far. */
  #heartbeats = 0
  /** The distinct settings that were last shared, as JSON. */
  #sharedText = ''

  /** @param onTraceFormats receives the formats of the nodes that have trace_*, after each heartbeat */
  constructor(
    shared: SharedSettings,
    log: Logger,
    onTraceFormats?: (formats: readonly TraceFormat[]) => void,
  ) {
    this.#onTraceFormats = onTraceFormats
    this.#shared = shared
    this.#log = log
  }

  /** Reads the announcements just before a feed position, which a restart or a catch-up has skipped. */
  async recall(feed: RecordLog, position: number, signal: AbortSignal): Promise<void> {
    const from = Math.max((await feed.bounds()).first, position - RECALLED_RECORDS)
    try {
      for await (const records of readRange(feed, from, position, signal))
        for (const { bytes } of records) this.onRecord(decodeRecord(bytes))
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      // Carry on, because the next heartbeat has the settings too, and the applier reports an unreadable
      // feed.
      this.#log.debug('cannot read recent settings from the feed', { code: error.code })
    }
  }

  /**
   * Updates the shared settings and tip from a heartbeat, or from a master's report of a new head. Ignores
   * other records.
   */
  onRecord({ producer, body }: Pick<FeedRecord, 'producer' | 'body'>): void {
    if (body.kind !== 'heartbeat' && body.kind !== 'headEvent') return

    const master = this.#masters.get(producer) ?? { settings: {}, suggestion: undefined, seenAt: 0 }
    const { head, suggestedTip: tip } = body
    this.#masters.set(producer, master)
    master.seenAt = this.#heartbeats
    master.suggestion = tip === undefined ? undefined : { hash: head.hash, tip }
    if (body.kind === 'heartbeat') this.#onHeartbeat(master, body)

    // Share the highest tip that any master suggests for this block.
    const suggestions = [...this.#masters.values()].flatMap(({ suggestion }) => suggestion ?? [])
    const tips = suggestions.filter((one) => one.hash === head.hash).map((one) => one.tip)
    if (tips.length > 0) this.#shared.setSuggestedTip(head, Math.max(...tips))
    else if (suggestions.length === 0 && body.kind === 'heartbeat') this.#shared.clearSuggestedTips()
  }

  #onHeartbeat(master: Master, { settings = {}, traceFormat }: Heartbeat): void {
    master.traceFormat = traceFormat
    master.settings = settings

    // Forget the masters that have stopped sending records.
    this.#heartbeats++
    for (const [id, { seenAt }] of this.#masters)
      if (this.#heartbeats - seenAt > MISSED_HEARTBEATS_MAX) this.#masters.delete(id)

    this.#onTraceFormats?.([...this.#masters.values()].flatMap((one) => one.traceFormat ?? []))
    this.#shareSettings()
  }

  /** Shares the strictest of the masters' settings if any have changed, and warns if the nodes differ. */
  #shareSettings(): void {
    const all = [...this.#masters.values()].map((one) => one.settings)
    const text = [...new Set(all.map((one) => JSON.stringify(one)))].sort().join()
    if (text === this.#sharedText) return
    this.#sharedText = text

    // Also share the highest gas cap of any node, where 0 means unlimited.
    const strictest = strictestSettings(all)
    const caps = all.flatMap(({ gasCap }) => gasCap ?? [])
    const highest = caps.length > 0 && { highestGasCap: caps.includes(0) ? 0 : Math.max(...caps) }
    this.#shared.setLearned({ ...strictest, ...highest })

    // Warn if a node has other limits than the shared ones, or a trait that the shared dialect lacks. A
    // dialect has one bit for each trait, a way in which responses differ from geth's.
    const differs = ({ dialect = 0, absentTraits: _, ...limits }: ClientSettings): boolean =>
      (dialect & ~(strictest.dialect ?? 0)) !== 0 ||
      Object.entries(limits).some(([name, value]) => value !== strictest[name as keyof ClientSettings])
    if (all.some(differs))
      this.#log.warn('nodes have different RPC settings; using the strictest', { ...strictest })
  }
}
