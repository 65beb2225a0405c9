/**
 * Relays the execution client's pending transactions to subscribed gateways. The master listens while any
 * gateway is subscribed and for a few minutes afterwards, and buffers the newest hashes so that a restarted
 * gateway misses none. Hashes are sent in batches of limited size; during a flood the excess is dropped and
 * counted.
 */
import type { Hex } from '#lib/bytes.ts'
import type { PendingReader, PendingSource } from '#link/server-deps.ts'
import { firstOf } from '#lib/abort.ts'
import type { Clock, Timer } from '#io/clock.ts'
import { PENDING_TOLD_MAX } from '#link/codec/master-status.ts'
import { masterLimits } from '#master/limits.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import type { ListenPending } from './listen.ts'

const TURN_MS = masterLimits.pendingWindowMs.value
/** Recent pending transactions kept for gateways that connect later. */
const KEPT_MAX = 16_384
/** How long pending transactions and an unused subscription are kept: the lifetime of an unpolled filter. */
export const PENDING_TTL_MS = 10 * 60_000

interface Announced {
  readonly hash: Hex
  readonly atMs: number
}

/**
 * Creates the source of pending transactions that gateways subscribe to. It starts `listen` on demand.
 *
 * @param spawn runs a task until its signal is aborted
 */
export function createPendingSource(
  listen: ListenPending,
  { clock, metrics }: { readonly clock: Clock; readonly metrics: MasterMetrics },
  spawn: (task: (signal: AbortSignal) => Promise<void>) => void,
): PendingSource {
  const readers = new Set<PendingReader>()
  let kept: Announced[] = []
  /** The current batch, not sent yet. */
  let fresh: Announced[] = []
  let turn: Timer | undefined
  let listening: AbortController | undefined
  let hasBegun = false
  let leave: Timer | undefined

  const tell = (reader: PendingReader, announced: readonly Announced[]): void => {
    const nowMs = clock.nowMs()
    const isTold = reader.take(announced.map(({ hash, atMs }) => ({ hash, ageMs: Math.floor(nowMs - atMs) })))
    if (!isTold) metrics.pendingTransactionsDropped.add(announced.length)
  }
  const endTurn = (): void => {
    turn = undefined
    for (const reader of readers) tell(reader, fresh)
    kept.push(...fresh)
    fresh = []
    if (kept.length > 2 * KEPT_MAX) kept = kept.slice(-KEPT_MAX) // trim rarely, because it copies the buffer
  }
  const begun = (): void => {
    hasBegun = true
    for (const reader of readers) tell(reader, [])
  }
  const announced = (hash: Hex): void => {
    if (fresh.length >= PENDING_TOLD_MAX) return metrics.pendingTransactionsDropped.add(1)
    metrics.pendingTransactions.add(1)
    fresh.push({ hash, atMs: clock.nowMs() })
    turn ??= clock.after(TURN_MS, endTurn)
  }
  const begin = (): void => {
    leave?.cancel()
    if (listening !== undefined) return
    const over = new AbortController()
    listening = over
    spawn((signal) => listen({ begun, announced }, firstOf(signal, over.signal)))
  }
  const end = (): void => {
    listening?.abort()
    listening = undefined
    hasBegun = false
    kept = []
  }
  return {
    follow(reader) {
      begin()
      const sinceMs = clock.nowMs() - PENDING_TTL_MS
      const still = kept.slice(-KEPT_MAX).filter(({ atMs }) => atMs >= sinceMs)
      for (let at = 0; at < still.length || (at === 0 && hasBegun); at += PENDING_TOLD_MAX)
        tell(reader, still.slice(at, at + PENDING_TOLD_MAX))
      readers.add(reader)
      return () => {
        if (readers.delete(reader) && readers.size === 0) leave = clock.after(PENDING_TTL_MS, end)
      }
    },
  }
}
