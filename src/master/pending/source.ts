/**
 * Relays the execution client's pending transactions to subscribed gateways. The master listens while any
 * gateway is subscribed and for a few minutes afterwards, and buffers the newest hashes so that a restarted
 * gateway misses none. Hashes are sent in batches of limited size; during a flood the excess is dropped and
 * counted.
 */
import type { Hex } from '#lib/bytes.ts'
import type { PendingReader, PendingSource } from '#link/server-deps.ts'
import { anySignal } from '#lib/abort.ts'
import type { Clock, Timer } from '#io/clock.ts'
import { PENDING_BATCH_MAX } from '#link/codec/master-status.ts'
import { masterLimits } from '#master/limits.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import type { ListenPending } from './listen.ts'

const BATCH_INTERVAL_MS = masterLimits.pendingWindowMs.value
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
  let buffered: Announced[] = []
  /** The current batch, not sent yet. */
  let batch: Announced[] = []
  let batchTimer: Timer | undefined
  let listening: AbortController | undefined
  let isSubscribed = false
  let idleTimer: Timer | undefined

  const send = (reader: PendingReader, announced: readonly Announced[]): void => {
    const nowMs = clock.nowMs()
    const isSent = reader.onTransactions(
      announced.map(({ hash, atMs }) => ({ hash, ageMs: Math.floor(nowMs - atMs) })),
    )
    if (!isSent) metrics.pendingTransactionsDropped.add(announced.length)
  }
  const flushBatch = (): void => {
    batchTimer = undefined
    for (const reader of readers) send(reader, batch)
    buffered.push(...batch)
    batch = []
    if (buffered.length > 2 * KEPT_MAX) buffered = buffered.slice(-KEPT_MAX) // trim rarely, because it copies the buffer
  }
  const begun = (): void => {
    isSubscribed = true
    for (const reader of readers) send(reader, [])
  }
  const announced = (hash: Hex): void => {
    if (batch.length >= PENDING_BATCH_MAX) return metrics.pendingTransactionsDropped.add(1)
    metrics.pendingTransactions.add(1)
    batch.push({ hash, atMs: clock.nowMs() })
    batchTimer ??= clock.after(BATCH_INTERVAL_MS, flushBatch)
  }
  const begin = (): void => {
    idleTimer?.cancel()
    if (listening !== undefined) return
    const over = new AbortController()
    listening = over
    spawn((signal) =>
      listen({ onSubscribed: begun, onTransaction: announced }, anySignal(signal, over.signal)),
    )
  }
  const end = (): void => {
    listening?.abort()
    listening = undefined
    isSubscribed = false
    buffered = []
  }
  return {
    follow(reader) {
      begin()
      const sinceMs = clock.nowMs() - PENDING_TTL_MS
      const recent = buffered.slice(-KEPT_MAX).filter(({ atMs }) => atMs >= sinceMs)
      for (let at = 0; at < recent.length || (at === 0 && isSubscribed); at += PENDING_BATCH_MAX)
        send(reader, recent.slice(at, at + PENDING_BATCH_MAX))
      readers.add(reader)
      return () => {
        if (readers.delete(reader) && readers.size === 0) idleTimer = clock.after(PENDING_TTL_MS, end)
      }
    },
  }
}
