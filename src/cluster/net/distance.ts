/**
 * Network distance, by measured round trip. Nobody configures zones: a peer is farther than another if even
 * its fastest recent round trip is clearly longer than the other's usual one. Jitter and a busy CPU lengthen
 * the usual round trips and hardly touch the fastest, so they can hide a distance but not invent one.
 */
import type { RoundTripView } from './round-trip.ts'

/** Peers that differ by less are equally near. That covers a LAN, and the availability zones of most regions. */
export const SAME_DISTANCE_MS = 5
const SAME_DISTANCE_FACTOR = 1.25

/** Returns the round trip without queueing, or 0 before it has been measured. */
export function distanceMs(roundTrip: RoundTripView | undefined): number {
  return roundTrip?.minMs() ?? 0
}

/** Returns the greatest distance at which another peer is as near as this one. */
export function nearLimitMs(roundTrip: RoundTripView | undefined): number {
  const usualMs = Math.max(distanceMs(roundTrip), roundTrip?.smoothedMs() ?? Number.POSITIVE_INFINITY)
  return SAME_DISTANCE_FACTOR * usualMs + SAME_DISTANCE_MS
}

/** Checks whether a peer is clearly farther away than another. It is not, if either has not been measured. */
export function isFarther(peer: RoundTripView | undefined, other: RoundTripView | undefined): boolean {
  return distanceMs(peer) > nearLimitMs(other)
}

/** Splits peers into the nearest ones and the rest. Both keep their order. */
export function splitByDistance<T>(
  peers: readonly T[],
  roundTripOf: (peer: T) => RoundTripView | undefined,
): readonly [near: readonly T[], far: readonly T[]] {
  let limitMs = Number.POSITIVE_INFINITY
  let farthestMs = 0
  for (const peer of peers) {
    limitMs = Math.min(limitMs, nearLimitMs(roundTripOf(peer)))
    farthestMs = Math.max(farthestMs, distanceMs(roundTripOf(peer)))
  }
  if (farthestMs <= limitMs) return [peers, []]
  const isNear = (peer: T): boolean => distanceMs(roundTripOf(peer)) <= limitMs
  return [peers.filter(isNear), peers.filter((peer) => !isNear(peer))]
}

/** Sorts peers by distance. Those at about the same distance keep their order. */
export function nearestFirst<T>(
  peers: readonly T[],
  roundTripOf: (peer: T) => RoundTripView | undefined,
): readonly T[] {
  const [near, far] = splitByDistance(peers, roundTripOf)
  return far.length === 0 ? near : [...near, ...nearestFirst(far, roundTripOf)]
}
