/** Collects what the masters have reported of their nodes' chains (head/machine/follow-node.ts). */
import { masterStatus } from './master-selector.ts'
import type { NodeReports } from '#gateway/head/head.ts'
import type { Clock } from '#base/io/clock.ts'
import { feedOf, type Links } from '#gateway/routing/links.ts'
import { isResponsive } from '#gateway/routing/members.ts'

/**
 * Returns the current reports of all masters. The nodes of every feed count, because they follow one chain.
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
  const [oldest] = masters.map(({ link }) => link.member).sort((a, b) => a.generation - b.generation)
  const feed = served ?? (oldest && feedOf(oldest))
  const readers = masters.filter(({ link }) => feedOf(link.member) === feed).map(({ status }) => status)
  return {
    feed,
    nodes: masters.flatMap(({ link, status: { phase, client } }) => {
      const isAvailable = phase === 'ready' && client.state === 'connected' && isResponsive(link, clock)
      return client.chain === undefined
        ? []
        : { ...client.chain, isAvailable, mayRevert: link.member.isDevNode }
    }),
    isComplete: masters.length >= Math.max(links.members('master').length, Number(usesGossip)),
    read: {
      // A master that has just started knows only that the head was decided before its position.
      position: Math.max(0, ...readers.map(({ head, applied }) => head?.position ?? applied - 1)),
      number: Math.max(
        0,
        ...readers.map(
          ({ client, head }) => head?.head.number ?? (client.behind && client.number + client.behind),
        ),
      ),
    },
    nowMs: clock.nowMs(),
  }
}
