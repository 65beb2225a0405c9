/**
 * Collects what the masters have reported of their nodes' chains, and how far they have read the feed. From
 * that, a gateway decides whether to take its head from a node, because the feed or the replicas are stalled
 * (head/machine/follow-node.ts).
 */
import { masterStatus } from './master-selector.ts'
import type { NodeReports } from '#gateway/head/chosen-head.ts'
import type { Clock } from '#base/io/clock.ts'
import type { MasterStatus } from '#cluster/link/codec/master-status.ts'
import { feedOf, type Links } from '#gateway/routing/links.ts'
import { isResponsive } from '#gateway/routing/members.ts'

/**
 * Returns the current reports of all masters. It includes the nodes of every feed, because they all follow
 * the same chain.
 *
 * @param served the served feed, if there is one
 */
export function nodeReports(
  {
    links,
    clock,
    usesGossip,
  }: { readonly links: Links; readonly clock: Clock; readonly usesGossip: boolean },
  served: string | undefined,
): NodeReports {
  const masters = links.all('master').flatMap((link) => {
    const status = masterStatus(link.lastStatus()?.status)
    return status === undefined ? [] : { link, status }
  })

  // Without a served feed, use the feed of the oldest generation.
  const [oldest] = masters.map(({ link }) => link.member).sort((a, b) => a.generation - b.generation)
  const feed = served ?? (oldest && feedOf(oldest))
  const readers = masters.filter(({ link }) => feedOf(link.member) === feed).map(({ status }) => status)

  const nodes = masters.flatMap(({ link, status: { phase, client } }) => {
    if (client.chain === undefined) return []
    const isAvailable = phase === 'ready' && client.state === 'connected' && isResponsive(link, clock)
    return { ...client.chain, isAvailable, mayRevert: link.member.isDevNode }
  })

  // With gossip, expect at least one master, even if none has been discovered yet.
  const expected = Math.max(links.members('master').length, usesGossip ? 1 : 0)
  const read = {
    position: Math.max(0, ...readers.map(headPositionOf)),
    number: Math.max(0, ...readers.map(headNumberOf)),
  }
  return { feed, nodes, isComplete: masters.length >= expected, read, nowMs: clock.nowMs() }
}

/**
 * Returns the feed position of the newest head that a master has read. A master that has just started knows only
 * that the head was decided before its own position.
 */
function headPositionOf({ head, applied }: MasterStatus): number {
  return head?.position ?? applied - 1
}

/**
 * Returns the number of the newest head that a master has read, or 0 if it is unknown. If the status lacks
 * that head, it follows from the node's head and from `behind`, the blocks by which the node lags the feed. A
 * lag of 0 reveals nothing, because the node may also be ahead.
 */
function headNumberOf({ head, client }: MasterStatus): number {
  if (head !== undefined) return head.head.number
  return client.behind === 0 ? 0 : client.number + client.behind
}
