/**
 * Latency check for P7 (bounded): while a single replica is stalled, the gateway must serve its requests from
 * another replica in time. Applies only to scenarios in which no other fault takes down a replica, a link or
 * the gateway.
 */
import type { Exchange } from '#sim/user/exchange.ts'
import type { World } from '#sim/world/world.ts'

/**
 * Up to 500 ms spent waiting for a replica, plus 500 ms for a block that is announced but not yet served,
 * plus a margin for clock drift and network latency.
 */
const LATENCY_MS_MAX = 1_200

export function checkResponseLatency(
  { user, sentMs, receivedMs, queries }: Exchange,
  { violate }: World,
): void {
  // A read of `pending` also waits for the served head to reach the execution client's.
  if (queries.some(({ kind }) => kind === 'pending')) return
  const latencyMs = receivedMs - sentMs
  if (latencyMs > LATENCY_MS_MAX)
    violate(
      'P7',
      `${user} waited ${latencyMs.toFixed(0)} ms for a response although only one replica was stalled`,
    )
}
