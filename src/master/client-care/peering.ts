/**
 * Peers the nodes of all masters with each other (`--peer-clients`), using
 * `admin_nodeInfo` and `admin_addPeer`. A node that has lost its peers or its newest blocks then still has
 * a peer at the head.
 *
 * Each master advertises its node's enode in its heartbeats, the records that it periodically writes to the
 * feed. It adds the other masters' enodes to its own node. Nodes keep added peers only in memory, so the
 * master checks them periodically.
 *
 * The master removes an enode again if that node has moved to another address, or if its master has been
 * silent for so long that the feed's readers have *forgotten* it. It removes only enodes that it has added
 * itself.
 */
import { Backoff } from '#base/lib/backoff.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { Heartbeat } from '#cluster/feed/records/records.ts'
import { remedyFor } from '#master/profile/remedies.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { FollowerDeps, FollowerOptions, PeeringOptions } from '#master/deps.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import type { ClientCareTracker } from '#master/status/client-care-status.ts'
import type { ReportedState } from '#master/status/reported-state.ts'

/** How often the node's peers are checked, because a restart drops them. */
export const PEER_CHECK_INTERVAL_MS = 2_000
/** Cap of the backoff between checks of a node that refuses them. */
const REFUSED_MS_MAX = 60_000
/**
 * Matches an enode URL, and captures its public key, host and ports. Only enodes of this form are passed from
 * the feed to the node.
 */
const ENODE =
  /^enode:\/\/([0-9a-f]{128})@(\[[0-9a-f:.]{2,60}\]|[a-z0-9._-]{1,253})(:[0-9]{1,5}(?:\?discport=[0-9]{1,5})?)$/i

interface AddedPeer {
  readonly enode: string
  /** Number of consecutive checks in which this peer was not connected. */
  readonly missed: number
}

/**
 * After how many checks without a connection both nodes dial. At first only one side dials, because two nodes
 * that dial each other simultaneously reject each other, and geth redials only after 30 s.
 */
const MISSED_BEFORE_BOTH_DIAL = 5

export interface PeeringParts {
  readonly options: Pick<FollowerOptions, 'clientId' | 'peering'>
  readonly deps: Pick<FollowerDeps, 'client' | 'clock' | 'log'>
  readonly profile: Pick<ProfileTracker, 'now'>
  /** Returns each master's node, as reported in its heartbeats. */
  readonly clients: () => ReadonlyMap<string, Heartbeat['client']>
  readonly reported: Pick<ReportedState, 'setEnode'>
  readonly clientCare: ClientCareTracker
}

/** Keeps the node peered until the signal is aborted. Returns immediately without `--peer-clients`. */
export async function peerClients(parts: PeeringParts, signal: AbortSignal): Promise<void> {
  const { peering } = parts.options
  if (peering === undefined) return

  const { clock, log } = parts.deps
  const addedPeers = new Map<string, AddedPeer>()
  const dialed = new Set<string>()
  const backoff = new Backoff({ minMs: PEER_CHECK_INTERVAL_MS, maxMs: REFUSED_MS_MAX })

  while (!signal.aborted) {
    try {
      if (await checkPeers(parts, peering, parts.clients(), { addedPeers, dialed })) backoff.reset()
    } catch (error) {
      if (signal.aborted || !isTransientClientError(error)) throw error
      log.debug('cannot check peers of node', { reason: messageOf(error) })
      backoff.reset() // a node that restarts needs its peers at once
    }
    await clock.sleep(backoff.nextMs(), signal)
  }
}

/**
 * Checks the node's peers once and adds the missing ones. Returns false if the node rejects a call.
 *
 * @param addedPeers the peer that earlier checks wanted for each other master
 * @param dialed the enodes passed to `admin_addPeer`. Only these are removed, because any other may be a peer
 * that the operator has configured.
 */
async function checkPeers(
  { options, deps, profile, reported, clientCare }: PeeringParts,
  peering: PeeringOptions,
  clients: ReadonlyMap<string, Heartbeat['client']>,
  { addedPeers, dialed }: { readonly addedPeers: Map<string, AddedPeer>; readonly dialed: Set<string> },
): Promise<boolean> {
  const { client, log } = deps

  // Advertise the node's own enode.
  const info = await client.request('admin_nodeInfo', [])
  const own = 'result' in info ? (info.result as { enode?: unknown } | null)?.enode : undefined
  if (typeof own !== 'string' || keyOf(own) === undefined) {
    const reason = 'error' in info ? info.error.message : `its enode is ${JSON.stringify(own)}`
    clientCare.report(
      'peering',
      `not supported by the node: ${reason} (${remedyFor('admin', profile.now())})`,
      'warn',
    )
    return false
  }
  reported.setEnode(advertisedEnode(own, peering))

  const peers = await peerKeys(client)
  const wanted = othersIn(clients, options.clientId, own)
  const remove = async (enode: string): Promise<void> => {
    if (dialed.has(enode)) await client.request('admin_removePeer', [enode])
    dialed.delete(enode)
  }

  // Remove the peers of forgotten masters, unless a master with a new ID now runs beside the same node.
  for (const [master, { enode }] of addedPeers) {
    if (clients.has(master)) continue
    const isWanted = [...clients.values()].some((other) => keyOf(other.enode ?? '') === keyOf(enode))
    if (!isWanted) await remove(enode)
    addedPeers.delete(master)
  }

  // Dial each wanted peer that is not connected.
  for (const [master, enode] of wanted) {
    const previous = addedPeers.get(master)
    const isConnected = peers.has(keyOf(enode) as string)
    const isSameEnode = previous?.enode === enode

    // If the peer has moved, remove its old enode. Wait with that while the peer is connected under the same
    // key, because geth removes peers by key, and would also close the connection that the moved node has
    // opened.
    if (previous !== undefined && !isSameEnode) {
      if (isConnected && keyOf(previous.enode) === keyOf(enode)) continue
      await remove(previous.enode)
    }
    if (!isSameEnode) log.info('adding peer to node', { master, enode })

    // Count the consecutive checks that have found this enode unconnected.
    const missedBefore = isSameEnode ? previous.missed : 0
    const missed = isConnected ? 0 : missedBefore + 1
    addedPeers.set(master, { enode, missed })

    // One of the two nodes dials at the first such check, and the other only if that has not helped.
    const missedBeforeDial = dialsFirst(own, enode) ? 1 : MISSED_BEFORE_BOTH_DIAL
    if (missed >= missedBeforeDial) {
      dialed.add(enode)
      const outcome = await client.request('admin_addPeer', [enode])
      if ('error' in outcome) {
        clientCare.report('peering', `rejected by the node: ${outcome.error.message}`, 'warn')
        return false
      }
    }
  }

  const connectedCount = [...wanted.values()].filter((enode) => peers.has(keyOf(enode) as string)).length
  clientCare.report('peering', `on: connected to ${connectedCount} of ${wanted.size} other nodes`, 'info')
  return true
}

/** Returns the public keys of the node's connected peers. */
async function peerKeys(client: ExecutionClient): Promise<ReadonlySet<string>> {
  const found = await client.request('admin_peers', [])
  const peers =
    'result' in found && Array.isArray(found.result) ? (found.result as { enode?: unknown }[]) : []
  return new Set(peers.flatMap(({ enode }) => keyOf(String(enode)) ?? []))
}

/** Returns the enodes of the other masters' nodes, by master. */
function othersIn(
  clients: ReadonlyMap<string, Heartbeat['client']>,
  ownId: string,
  ownEnode: string,
): Map<string, string> {
  const others = new Map<string, string>()
  for (const [master, { id, enode = '' }] of clients) {
    const key = keyOf(enode)
    if (id !== ownId && key !== undefined && key !== keyOf(ownEnode)) others.set(master, enode)
  }
  return others
}

/** Returns whether `own` dials first: the node with the lower key does. */
function dialsFirst(own: string, other: string): boolean {
  return (keyOf(own) as string) < (keyOf(other) as string)
}

/** Returns the public key of an enode in lower case, or undefined if the text is not an enode. */
function keyOf(enode: string): string | undefined {
  return ENODE.exec(enode)?.[1]?.toLowerCase()
}

/**
 * Returns the enode for other nodes to dial. A loopback or wildcard host, which they cannot reach, is
 * replaced with `clientHost`.
 */
export function advertisedEnode(enode: string, { clientHost }: PeeringOptions): string {
  const [, key, reportedHost = '', ports] = ENODE.exec(enode) ?? []
  const isLocalOnly = reportedHost === 'localhost' || /^(127\.|0\.0\.0\.0|\[::1?\])/.test(reportedHost)
  const host = isLocalOnly ? clientHost : reportedHost

  const isBareIpv6 = host.includes(':') && !host.startsWith('[')
  return `enode://${key}@${isBareIpv6 ? `[${host}]` : host}${ports}`
}
