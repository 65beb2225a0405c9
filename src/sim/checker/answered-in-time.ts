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
const ANSWERED_WITHIN_MS = 1_200

export function checkAnsweredInTime({ user, sentMs, receivedMs }: Exchange, { violate }: World): void {
  const tookMs = receivedMs - sentMs
  if (tookMs > ANSWERED_WITHIN_MS)
    violate(
      'P7',
      `${user} waited ${tookMs.toFixed(0)} ms for a response although only one replica was stalled`,
    )
}
