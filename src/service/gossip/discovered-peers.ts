/**
 * Broadcasts the peers that a replica has discovered through gossip from the main thread to its worker
 * threads. These peers are the masters, and the replicas that can supply state, snapshots or old blocks.
 */
import { BroadcastChannel } from 'node:worker_threads'
import type { Scope } from '#base/lib/scope.ts'
import type { DiscoveredPeers } from '#replica/state-sync/sources.ts'

const CHANNEL = 'discovered peers'

/**
 * Returns a function that broadcasts the discovered peers. Call it repeatedly: a thread misses messages that
 * were sent before it started.
 */
export function createPeerBroadcaster(scope: Scope): (peers: DiscoveredPeers) => void {
  const channel = new BroadcastChannel(CHANNEL)
  scope.defer(() => channel.close())
  return (peers) => {
    if (!scope.signal.aborted) channel.postMessage(peers)
  }
}

/**
 * Subscribes a worker thread to the broadcasts, and returns a getter for the latest peers.
 *
 * @param initial the peers known when the thread started. Undefined if the replica does not use gossip, in
 *   which case the result is undefined too
 */
export function subscribeToPeers(
  initial: DiscoveredPeers | undefined,
  scope: Scope,
): (() => DiscoveredPeers) | undefined {
  if (initial === undefined) return undefined

  let peers = initial
  const channel = new BroadcastChannel(CHANNEL)
  channel.onmessage = ({ data }) => {
    peers = data as DiscoveredPeers
  }
  scope.defer(() => channel.close())
  return () => peers
}
