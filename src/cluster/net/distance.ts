/**
 * Compares the network distance of peers by their measured round trips, so that no zones need to be
 * configured. A peer is farther than another if even its fastest recent round trip is clearly longer than the
 * other's smoothed one. Jitter and a busy CPU lengthen the smoothed round trip but hardly affect the fastest,
 * so they can make a far peer seem near, but not a near peer seem far.
 */
import type { RoundTripView } from './round-trip.ts'

/**
 * The difference in round trip within which two peers count as equally near. It covers a LAN, and the
 * availability zones of most regions.
 */
export const SAME_DISTANCE_MS = 5
/** The relative tolerance, which applies in addition to `SAME_DISTANCE_MS`. */
const SAME_DISTANCE_FACTOR = 1.25

/** Returns the round trip without queueing, or 0 before it has been measured. */
export function distanceMs(roundTrip: RoundTripView | undefined): number {
  return roundTrip?.minMs() ?? 0
}

/**
 * Returns the greatest distance at which another peer counts as equally near as this one: this peer's
 * smoothed round trip, plus the relative and the absolute tolerance.
 */
export function nearLimitMs(roundTrip: RoundTripView | undefined): number {
  const usualMs = Math.max(distanceMs(roundTrip), roundTrip?.smoothedMs() ?? Number.POSITIVE_INFINITY)
  return SAME_DISTANCE_FACTOR * usualMs + SAME_DISTANCE_MS
}

/**
 * Checks whether a peer is clearly farther away than another. Returns false if either has not been measured.
 */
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
