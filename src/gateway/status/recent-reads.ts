/**
 * Counts the reads of the last minute by their source, for `/status`. `drover status` and the dashboard compute the
 * share of reads that were served without the node from it. Monitoring should use the metrics instead.
 */
import { FORWARD_REASONS, type ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import type { Source } from '#gateway/calls/origin.ts'

export interface ReadsSummary {
  readonly bySource: Readonly<Record<Source, number>>
  /**
   * The number of reads that a replica served and that were also compared with a local test node, such as
   * anvil.
   */
  readonly compared: number
  /** The number of `eth_call` and `eth_estimateGas` reads. */
  readonly calls: number
  /** How many of those `calls` needed a node or an upstream. */
  readonly forwardedCalls: number
  /** The reads that most often needed the node or an upstream, most frequent first. */
  readonly forwarded: readonly {
    readonly method: string
    readonly reason: ForwardReason
    /** The reason in words. */
    readonly text: string
    readonly count: number
  }[]
}

/** A category of reads. Counts are keyed by this object's identity, so use one object for each category. */
export interface ReadKind {
  readonly method: string
  readonly source: Source
  readonly reason: ForwardReason | undefined
}

const SLOT_MS = 5_000
const SLOTS = 12
/** The length of the list `ReadsSummary.forwarded`. */
export const FORWARDED_MAX = 5

export class RecentReads {
  /** The counts of each five seconds, oldest first. */
  #slots: { readonly endMs: number; readonly counts: Map<ReadKind, { value: number }> }[] = []

  count(kind: ReadKind, nowMs: number): void {
    let slot = this.#slots.at(-1)
    if (slot === undefined || nowMs >= slot.endMs) {
      slot = { endMs: nowMs + SLOT_MS, counts: new Map() }
      this.#slots = [...this.#slots.slice(1 - SLOTS), slot]
    }

    const count = slot.counts.get(kind)
    if (count === undefined) slot.counts.set(kind, { value: 1 })
    else count.value++
  }

  summary(nowMs: number): ReadsSummary {
    const bySource = { gateway: 0, cache: 0, replica: 0, node: 0, upstream: 0 }
    const forwarded = new Map<string, ReadsSummary['forwarded'][number]>()
    let compared = 0
    let calls = 0
    let forwardedCalls = 0

    for (const { endMs, counts } of this.#slots) {
      if (nowMs - endMs >= (SLOTS - 1) * SLOT_MS) continue

      for (const [{ method, source, reason }, { value }] of counts) {
        bySource[source] += value
        if (source === 'replica' && reason === 'dev_node') compared += value
        if (isCall(method)) calls += value

        // The rest concerns only forwarded reads. Those have a reason for forwarding, and were not served by
        // a replica.
        if (reason === undefined || source === 'replica') continue

        if (isCall(method)) forwardedCalls += value
        const key = `${method} ${reason}`
        const count = value + (forwarded.get(key)?.count ?? 0)
        forwarded.set(key, { method, reason, text: FORWARD_REASONS[reason], count })
      }
    }

    const sorted = [...forwarded.values()].sort((a, b) => b.count - a.count)
    return { bySource, compared, calls, forwardedCalls, forwarded: sorted.slice(0, FORWARDED_MAX) }
  }
}

function isCall(method: string | undefined): boolean {
  return method === 'eth_call' || method === 'eth_estimateGas'
}
