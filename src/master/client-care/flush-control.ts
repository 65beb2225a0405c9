/**
 * Flush control: schedules the trie flushes of a hash-scheme geth (`--trie-flush-interval`). Each flush runs
 * under a *maintenance lease*, the cluster's permission for one node to stall while others serve.
 *
 * geth keeps the tries of recent blocks in memory. After a set amount of block processing time it writes a
 * full trie to disk, and imports no blocks meanwhile. The master therefore gives geth a *long interval*,
 * twice the configured one. When a flush is due, it acquires a lease, sets the interval to zero, waits for
 * the flush and restores the long interval. If no lease is granted within the long interval, geth flushes on
 * its own. geth does not persist the interval, so the master sets it again after either process restarts.
 */
import { Backoff } from '#base/lib/backoff.ts'
import { messageOf } from '#base/lib/fault.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import type { RpcError } from '#master/client/calls.ts'
import { fetchRef } from '#master/client/fetch.ts'
import type { Maintenance } from '#master/maintenance/maintenance.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import type { ClientCareTracker } from '#master/status/client-care-status.ts'
import type { ReportedState } from '#master/status/reported-state.ts'

/** The reason recorded in the lease. After a restart it identifies a flush that this master started. */
const REASON = 'trie flush'
/** The long interval, as a multiple of `--trie-flush-interval`. */
const LONG_INTERVAL_FACTOR = 2
/**
 * How many new heads show that a flush has completed. geth flushes at the first block that it imports after
 * the interval is set, but the first new head may have been imported earlier.
 */
const HEADS_AFTER = 2
/** How often the node's flush interval is checked, because a restart resets it. */
const CHECK_INTERVAL_MS = 10_000
/** Cap of the backoff between checks of a node that does not support the interval. */
const UNSUPPORTED_MS_MAX = 300_000
/** The delay before a flush is tried again, if its lease was refused or it did not complete. */
const RETRY_MS = 2_000
/** How long a flush may take before the masters report its lease as overdue. */
const ALARM_AFTER_MS = 3_600_000
/** The interval that makes geth flush at its next block. */
const NOW = '0s'

/** Whether the node now has the long interval (`kept`), or why it has not. */
type IntervalResult = { readonly kind: 'kept' } | { readonly kind: 'rejected'; readonly reason: string }

interface FlushParts {
  readonly options: Pick<FollowerOptions, 'id' | 'flushEveryMs' | 'heartbeatMs'>
  readonly deps: Pick<FollowerDeps, 'client' | 'clock' | 'random' | 'log' | 'metrics'>
  readonly maintenance: Maintenance
  readonly reported: Pick<ReportedState, 'phase'>
  readonly clientCare: ClientCareTracker
}

/** Schedules flushes until the signal is aborted. Returns immediately without `--trie-flush-interval`. */
export async function controlFlushes(parts: FlushParts, signal: AbortSignal): Promise<void> {
  const { options, deps, maintenance, reported, clientCare } = parts
  const everyMs = options.flushEveryMs
  if (everyMs === undefined) return

  const { client, clock, random, log, metrics } = deps
  const longMs = LONG_INTERVAL_FACTOR * everyMs
  const reportOn = (): void => clientCare.report('flush control', 'on', 'info', { every: `${longMs}ms` })
  const unsupported = new Backoff({ minMs: CHECK_INTERVAL_MS, maxMs: UNSUPPORTED_MS_MAX })
  let isFirst = true

  // Add jitter to the first flush, so that masters that started together do not request their leases together.
  let dueMs = clock.nowMs() + everyMs * (0.5 + random.unit() / 2)

  for (;;) {
    try {
      const result = await ensureLongInterval(client, longMs)
      if (result.kind === 'rejected') {
        clientCare.report('flush control', `not supported by the node: ${result.reason}`, 'warn')
        await clock.sleep(unsupported.nextMs(), signal)
        continue
      }
      unsupported.reset()

      if (isFirst) endStaleLease(options.id, maintenance)
      isFirst = false

      // Flush if it is due, but only while the master keeps up with its node, which the phase `serving`
      // shows.
      if (clock.nowMs() < dueMs) {
        reportOn()
      } else if (reported.phase === 'serving') {
        if (!(await flushUnderLease(parts, longMs, signal))) {
          await clock.sleep(RETRY_MS, signal)
          continue
        }

        dueMs = clock.nowMs() + everyMs
        reportOn()
        metrics.trieFlushes.add(1)
        log.info('node flushed its trie')
      }
    } catch (error) {
      if (signal.aborted || !isTransientClientError(error)) throw error
      log.debug('cannot check trie flush interval of node', { reason: messageOf(error) })
    }

    // Sleep until the next check, or until the flush is due if that is sooner. A flush that is already
    // overdue waits `RETRY_MS`.
    await clock.sleep(Math.min(CHECK_INTERVAL_MS, Math.max(dueMs - clock.nowMs(), RETRY_MS)), signal)
  }
}

/**
 * Sets the node's flush interval to `longMs`, unless it already has that interval.
 *
 * @throws the errors of ExecutionClient.request
 */
async function ensureLongInterval(
  client: FlushParts['deps']['client'],
  longMs: number,
): Promise<IntervalResult> {
  const isLong = (interval: unknown): boolean => goDurationMs(String(interval)) === longMs

  const found = await client.request('debug_getTrieFlushInterval', [])
  if ('error' in found) return { kind: 'rejected', reason: describeRpcError(found.error) }
  if (isLong(found.result)) return { kind: 'kept' }

  const set = await client.request('debug_setTrieFlushInterval', [`${longMs}ms`])
  if ('error' in set) return { kind: 'rejected', reason: describeRpcError(set.error) }

  // Read the interval back, because some nodes accept the call and do nothing.
  const now = await client.request('debug_getTrieFlushInterval', [])
  if ('result' in now && isLong(now.result)) return { kind: 'kept' }
  return { kind: 'rejected', reason: 'it ignores debug_setTrieFlushInterval' }
}

/** Acquires a lease, flushes, restores the long interval and ends the lease. Returns whether the flush completed. */
async function flushUnderLease(parts: FlushParts, longMs: number, signal: AbortSignal): Promise<boolean> {
  const { deps, maintenance, clientCare } = parts

  const request = { reason: REASON, alarmAfterMs: ALARM_AFTER_MS, override: false }
  const decision = await maintenance.begin(request, signal)
  if (decision.kind === 'rejected') {
    clientCare.report('flush control', `waiting: ${decision.reason}`, 'info')
    return false
  }

  try {
    return await flush(parts, decision.lease, signal)
  } finally {
    await ensureLongInterval(deps.client, longMs).catch(ignoreClientError) // the next check retries a failure
    if (!signal.aborted) maintenance.end(decision.lease)
  }
}

/** Triggers a flush while the lease is held, and returns whether it completed. */
async function flush(
  { options, deps, maintenance }: FlushParts,
  lease: bigint,
  signal: AbortSignal,
): Promise<boolean> {
  const { client, clock } = deps

  const from = await fetchRef(client, 'latest')
  await client.call('debug_setTrieFlushInterval', [NOW])
  if (from === undefined) return false

  for (;;) {
    await clock.sleep(options.heartbeatMs, signal)

    // Give up if the lease has ended. Requesting its status also shows that the lease is in use, without
    // which the master would end it after a few seconds.
    const isOpen = maintenance.status(lease).open.some((one) => BigInt(`0x${one.lease}`) === lease)
    if (!isOpen) return false

    const head = await fetchRef(client, 'latest').catch(ignoreClientError)
    if (head !== undefined && head.number >= from.number + HEADS_AFTER) return true
  }
}

/**
 * Ends a flush lease that this master held before it restarted. The long interval is restored by now, so the
 * node no longer stalls.
 */
function endStaleLease(masterId: string, maintenance: Maintenance): void {
  const isOurs = maintenance
    .status()
    .open.some(({ holder, reason }) => holder === masterId && reason === REASON)
  if (isOurs) maintenance.end()
}

/** Swallows a transient error of the node, and rethrows any other error. */
function ignoreClientError(error: unknown): undefined {
  if (!isTransientClientError(error)) throw error
  return undefined
}

function describeRpcError(error: RpcError): string {
  return classifyError(error) === 'unsupported'
    ? `${error.message} (only geth needs --trie-flush-interval, with its \`debug\` namespace on the --client endpoint)`
    : error.message
}

const UNITS_MS = { h: 3_600_000, m: 60_000, s: 1_000, ms: 1, us: 1e-3, µs: 1e-3, μs: 1e-3, ns: 1e-6 } as const

/** Parses a Go duration (`1h30m0s`, `1.5s`, `0s`) into milliseconds. Returns NaN for any other text. */
export function goDurationMs(text: string): number {
  const parts = [...text.matchAll(/(\d+(?:\.\d+)?)(h|ms|us|µs|μs|ns|m|s)/g)]
  if (parts.length === 0 || parts.map(([part]) => part).join('') !== text.replace(/^-/, '')) return Number.NaN

  const ms = parts.reduce((sum, [, count, unit]) => sum + Number(count) * UNITS_MS[unit as 's'], 0)
  return text.startsWith('-') ? -ms : ms
}
