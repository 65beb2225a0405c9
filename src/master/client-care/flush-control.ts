/**
 * Makes geth's hash scheme flush its trie at a good time (`--trie-flush-interval`). geth keeps the tries of new blocks in memory. After an interval
 * of work on blocks it writes a whole trie to the disk, and takes no block meanwhile. So the master sets a very long interval. From time to
 * time it asks for a maintenance lease, sets the interval to zero, waits for the flush, and sets the long interval again. If no lease is
 * granted for very long, geth flushes by itself. geth keeps the interval in memory, so the master corrects it after a restart of either.
 */
import { messageOf } from '#lib/fault.ts'
import type { RpcError } from '#master/client/calls.ts'
import { fetchRef } from '#master/client/fetch.ts'
import type { Maintenance } from '#master/maintenance/maintenance.ts'
import { isClientTrouble, type Session } from '#master/session/session.ts'

/** The reason in the lease. After a restart it identifies a flush of this master. */
const REASON = 'a flush of the trie'
/** The long interval, as a multiple of the option's. */
const LONG_TIMES = 2
/** geth flushes at the first block that it takes after the interval is set; the first new head may be one that it had taken before. */
const HEADS_AFTER = 2
/** How often the client's flush interval is checked, because a restart resets it. */
const CHECK_INTERVAL_MS = 10_000
/** Delay before a rejected flush is requested again. */
const RETRY_MS = 2_000
/** Duration of a flush after which masters raise the maintenance alarm. */
const ALARM_AFTER_MS = 3_600_000
const NOW = '0s'

type Offer = { readonly kind: 'kept' } | { readonly kind: 'refused'; readonly why: string }

/** Runs until the signal is aborted. Returns at once without the option. */
export async function controlFlushes(
  session: Session,
  maintenance: Maintenance,
  signal: AbortSignal,
): Promise<void> {
  const { flushEveryMs: everyMs, heartbeatMs } = session.options
  if (everyMs === undefined) return
  const { client, clock, random, log, metrics } = session.parts
  const { aids } = session
  const long = `${LONG_TIMES * everyMs}ms`

  /** Sets the long interval if the client has another one. @throws those of ExecutionClient.ask */
  const keepLong = async (): Promise<Offer> => {
    const found = await client.ask('debug_getTrieFlushInterval', [])
    if ('error' in found) return { kind: 'refused', why: whyNot(found.error) }
    if (goDurationMs(String(found.result)) === LONG_TIMES * everyMs) return { kind: 'kept' }
    const set = await client.ask('debug_setTrieFlushInterval', [long])
    return 'error' in set ? { kind: 'refused', why: whyNot(set.error) } : { kind: 'kept' }
  }

  /** The work under the lease. True if the flush has happened. */
  const flush = async (lease: bigint): Promise<boolean> => {
    const from = await fetchRef(client, 'latest')
    await client.call('debug_setTrieFlushInterval', [NOW])
    if (from === undefined) return false
    for (;;) {
      await clock.sleep(heartbeatMs, signal)
      // Each status call tells the master that the work is still running.
      if (!maintenance.status(lease).open.some((one) => BigInt(`0x${one.lease}`) === lease)) return false
      const head = await fetchRef(client, 'latest').catch(unlessTrouble)
      if (head !== undefined && head.number >= from.number + HEADS_AFTER) return true
    }
  }

  /** True if the flush has happened. */
  const flushUnderLease = async (): Promise<boolean> => {
    const wish = { reason: REASON, alarmAfterMs: ALARM_AFTER_MS, override: false }
    const answer = await maintenance.begin(wish, signal)
    if (answer.kind === 'refused') {
      aids.tell('flush control', `waits: ${answer.why}`, 'info')
      return false
    }
    try {
      return await flush(answer.lease)
    } finally {
      await keepLong().catch(unlessTrouble) // the next check retries a failure
      if (!signal.aborted) maintenance.end(answer.lease)
    }
  }

  // Masters that were started together do not all ask together.
  let dueMs = clock.nowMs() + everyMs * (0.5 + random.unit() / 2)
  for (let isFirst = true; ; ) {
    try {
      const offer = await keepLong()
      if (offer.kind === 'refused') {
        aids.tell('flush control', `not offered by the client: ${offer.why}`, 'warn')
        await clock.sleep(CHECK_INTERVAL_MS, signal)
        continue
      }
      if (isFirst) endOfEarlierLife(session, maintenance)
      isFirst = false
      if (clock.nowMs() < dueMs || session.phase !== 'serving') {
        if (clock.nowMs() < dueMs) aids.tell('flush control', 'on', 'info', { every: long })
      } else if (await flushUnderLease()) {
        dueMs = clock.nowMs() + everyMs
        aids.tell('flush control', 'on', 'info', { every: long })
        metrics.trieFlushes.add(1)
        log.info('the client has flushed its trie')
      } else {
        await clock.sleep(RETRY_MS, signal)
        continue
      }
    } catch (thrown) {
      if (signal.aborted || !isClientTrouble(thrown)) throw thrown
      log.debug('the flush interval could not be looked at', { reason: messageOf(thrown) })
    }
    await clock.sleep(Math.min(CHECK_INTERVAL_MS, Math.max(dueMs - clock.nowMs(), RETRY_MS)), signal)
  }
}

/** Ends a flush that this master began before its restart. The interval is correct again, so the client does not stall any more. */
function endOfEarlierLife(session: Session, maintenance: Maintenance): void {
  const isOurs = maintenance
    .status()
    .open.some(({ holder, reason }) => holder === session.options.id && reason === REASON)
  if (isOurs) maintenance.end()
}

function unlessTrouble(thrown: unknown): undefined {
  if (!isClientTrouble(thrown)) throw thrown
  return undefined
}

function whyNot({ code, message }: RpcError): string {
  return code === -32601
    ? `${message} (geth has it in the namespace \`debug\`, which must be open at --client)`
    : message
}

const UNITS_MS = { h: 3_600_000, m: 60_000, s: 1_000, ms: 1, us: 1e-3, µs: 1e-3, μs: 1e-3, ns: 1e-6 } as const

/** A duration as Go writes it (`1h30m0s`, `1.5s`, `0s`), in milliseconds; NaN for other text. */
export function goDurationMs(text: string): number {
  const parts = [...text.matchAll(/(\d+(?:\.\d+)?)(h|ms|us|µs|μs|ns|m|s)/g)]
  if (parts.length === 0 || parts.map(([part]) => part).join('') !== text.replace(/^-/, '')) return Number.NaN
  const ms = parts.reduce((sum, [, count, unit]) => sum + Number(count) * UNITS_MS[unit as 's'], 0)
  return text.startsWith('-') ? -ms : ms
}
