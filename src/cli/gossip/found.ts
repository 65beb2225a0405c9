/** Carries the addresses that a replica's member has found from the main thread to the other threads. */
import { BroadcastChannel } from 'node:worker_threads'
import type { Scope } from '#lib/scope.ts'
import type { DiscoveredPeers } from '#replica/state-sync/sources.ts'

const CHANNEL = 'found in the overlay'

/** Call the returned function repeatedly: a thread misses messages that were sent before it started. */
export function tellFound(scope: Scope): (found: DiscoveredPeers) => void {
  const channel = new BroadcastChannel(CHANNEL)
  scope.defer(() => channel.close())
  return (found) => (scope.signal.aborted ? undefined : channel.postMessage(found))
}

/** @param first undefined in a replica that is no member */
export function hearFound(
  first: DiscoveredPeers | undefined,
  scope: Scope,
): (() => DiscoveredPeers) | undefined {
  if (first === undefined) return undefined
  let found = first
  const channel = new BroadcastChannel(CHANNEL)
  channel.onmessage = ({ data }) => (found = data as DiscoveredPeers)
  scope.defer(() => channel.close())
  return () => found
}
