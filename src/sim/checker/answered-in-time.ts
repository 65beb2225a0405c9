/**
 * P7, bounded, for latency: while one replica at a time is stalled, another one answers its requests. Checked
 * only if no other fault takes down a replica, a link or the gateway.
 */
import type { Exchange } from '#sim/user/exchange.ts'
import type { World } from '#sim/world/world.ts'

/**
 * At most 500 ms of waiting for a replica, 500 ms for a block that is announced but not served, and a margin
 * for clocks and links.
 */
const ANSWERED_WITHIN_MS = 1_200

export function checkAnsweredInTime({ user, sentMs, receivedMs }: Exchange, { violate }: World): void {
  const tookMs = receivedMs - sentMs
  if (tookMs > ANSWERED_WITHIN_MS)
    violate('P7', `${user} waited ${tookMs.toFixed(0)} ms for an answer, though only one replica stood still`)
}
