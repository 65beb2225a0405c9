/**
 * Creates the served head, and gives it access to the members. A standalone gateway chooses the head by
 * itself (`head/`), whereas the gateways of a group agree on it (`group/`).
 */
import { type DecidedHead, isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import { Listeners } from '#base/lib/listeners.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Environment, GatewaySettings } from './deps.ts'
import { nodeReports } from './forward/node-reports.ts'
import { GatewayGroup } from './group/gateway-group.ts'
import { readHash } from './group/read-hash.ts'
import { createHead, type Head, type HeadDeps } from './head/head.ts'
import type { Members } from './members.ts'
import { feedOf } from './routing/links.ts'
import { isResponsive, statusDueMs } from './routing/members.ts'
import { StatusPace } from './routing/status-pace.ts'
import { NodeLoad } from './status/node-load.ts'

/** A block that a node has is normally served within this time. */
const HEALTHY_LAG_MS_MAX = 500
const NONCE_BYTES = 4

/**
 * Starts the served head, and the control of how often the members send the status messages from which it is
 * derived. The returned `newHeads` reports each served head, and `feedMoves` the blocks that each head on the
 * served feed removes and adds. `load` estimates what the recent calls would cost a node if it had to serve
 * them.
 */
export function startHead(
  options: GatewaySettings,
  deps: Environment & { readonly members: Members },
  scope: Scope,
) {
  const { clock, random, sharing, usesGossip = false } = deps
  const { links, masters, standIn, silentLoad } = deps.members

  const isReplicaHealthy = (link: Link): boolean =>
    link.lastStatus()?.status.phase === 'ready' && isResponsive(link, clock)
  const statuses: StatusPace = new StatusPace({
    clock,
    links: () => [...links.all('replica'), ...links.all('master')],
    isHealthy: () =>
      head.isReady() &&
      !isNodeHead(head.served()) &&
      head.lagMs() < HEALTHY_LAG_MS_MAX &&
      masters.refresh().every(({ state }) => state === 'ready') &&
      links.all('replica').every(isReplicaHealthy),
    // Once a replica has been asked for faster statuses, tell the head that its next one is due earlier.
    onFast(link) {
      if (link.member.role === 'replica' && link.lastStatus())
        head.take({ kind: 'due', id: link.address, dueMs: statusDueMs(link) }, feedOf(link.member))
    },
  })

  const newHeads = new Listeners<DecidedHead>()
  const feedMoves = new Listeners<HeadMove>()
  const nonce = random.bytes(NONCE_BYTES).reduce((sum, byte) => sum * 256 + byte, 0)
  const load = new NodeLoad()

  const headDeps = {
    ...deps,
    followNode: options.followNode as HeadDeps['followNode'],
    nodes: (feed) => nodeReports({ links, clock, usesGossip }, feed),
    load: () => load.sample(clock.nowMs()),
    requestFeedEnd(address, requested) {
      links.get(address)?.requestFeedEnd(requested)
      // The head has asked the replica where the feed ends, and waits for its status, so speed up the
      // statuses. Do so in a microtask, because `onFast` would otherwise re-enter the head's state machine in
      // the middle of a step.
      void Promise.resolve().then(() => statuses.speedUp())
    },
    giveUp: (address) => silentLoad.abandon(links.get(address)),
    hasStandIn: () => standIn.isAvailable() || (deps.outside?.upstream.length ?? 0) > 0,
    learn: feedMoves.notify,
    moved: newHeads.notify,
    hashAt: (address, at, number) =>
      readHash({ replica: links.get(address), masters: masters.ordered() }, at, number),
  } satisfies HeadDeps

  let group: GatewayGroup | undefined
  if (sharing !== undefined) {
    const { settings, control, hardState, secret = options.secret } = sharing
    const pace = () => statuses.pace
    group = new GatewayGroup(
      { ...settings, id: options.id, secret },
      { ...headDeps, pace, control, hardState },
      scope,
    )
  }

  const head: Head = group ?? createHead(nonce, headDeps)
  return { head, group, statuses, load, newHeads, feedMoves }
}
