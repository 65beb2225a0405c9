/**
 * Measures the round-trip time to a master that is not in use, so that a replica can choose the nearest one.
 */
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { Fault } from '#base/lib/fault.ts'
import type { DialDeps } from '#cluster/net/dial.ts'
import { HEARTBEAT_INTERVAL_MS } from '#cluster/net/heartbeat.ts'
import type { RoundTripView } from '#cluster/net/round-trip.ts'
import { type LinkOptions, openLink } from './client.ts'

/**
 * How long a measurement lasts. It spans two heartbeats, because the first may have been delayed by the
 * handshake.
 */
const MEASURE_MS = 1.5 * HEARTBEAT_INTERVAL_MS

/** Connects to a master for a moment, and resolves to its round trip, or to undefined if it is unavailable. */
export async function measureMaster(
  options: Pick<LinkOptions, 'address' | 'name' | 'secret'>,
  deps: DialDeps,
  signal?: AbortSignal,
): Promise<RoundTripView | undefined> {
  const linkDeps = { ...deps, chunks: createBufferPool(0), onOpen() {}, onStatus() {}, onFeedEnd() {} }
  try {
    const link = await openLink({ ...options, role: 'operator', peerRole: 'master' }, linkDeps, signal)
    // If the signal is aborted, end the measurement early.
    await deps.clock.sleep(MEASURE_MS, signal).catch(() => {})
    link.close()
    return link.roundTrip
  } catch (error) {
    if (error instanceof Fault) return undefined
    throw error
  }
}
