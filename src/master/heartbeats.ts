/**
 * Builds a master's heartbeats, and sends them periodically. A heartbeat is a feed record that reports the
 * master's node, the rules that it uses, and its *phase*: `serving` while it keeps up with its node and can
 * lead the cluster, and otherwise `syncing`, `maintaining` or `draining`. `ReportedState` sends further
 * heartbeats when something changes.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { traceFormatField } from '#ethereum/chain/trace-format.ts'
import type { Heartbeat } from '#cluster/feed/records/records.ts'
import { type BlockTime, intervalMs } from './block-time.ts'
import type { FollowerDeps, FollowerOptions } from './deps.ts'
import type { Follower } from './follower.ts'
import type { JoinedFeed } from './publish/join-cluster.ts'
import type { NodeHead } from './status/node-head.ts'
import type { ReportedState } from './status/reported-state.ts'
import type { WatchedNode } from './watch-node.ts'

/** Lower bound of the interval between heartbeats, however short the block time. */
const HEARTBEAT_INTERVAL_MIN_MS = 50

interface SendParts {
  readonly options: Pick<FollowerOptions, 'heartbeatMs'>
  readonly deps: Pick<FollowerDeps, 'clock'>
  readonly blockTime: BlockTime
  readonly sendHeartbeat: () => void
}

/** Sends heartbeats at the configured interval, or every half block time if that is shorter. */
export async function sendHeartbeats(
  { options, deps, blockTime, sendHeartbeat }: SendParts,
  signal: AbortSignal,
): Promise<void> {
  const bounds = { minMs: HEARTBEAT_INTERVAL_MIN_MS, maxMs: options.heartbeatMs }
  while (!signal.aborted) {
    sendHeartbeat()
    await deps.clock.sleep(intervalMs(blockTime, bounds), signal)
  }
}

interface HeartbeatParts {
  readonly options: Pick<FollowerOptions, 'clientId'>
  readonly deps: Pick<FollowerDeps, 'client'>
  readonly node: WatchedNode
  readonly feed: JoinedFeed
  /** Undefined until the master follows the node. */
  readonly follower: Follower | undefined
  readonly nodeHead: NodeHead
  readonly reported: ReportedState
}

/** Builds this master's heartbeat. Optional fields without a value are left out. */
export function buildHeartbeat(parts: HeartbeatParts): Heartbeat {
  const { options, node, feed, follower, nodeHead, reported } = parts
  const { enode, stopped } = reported
  const head = nodeHead.latest as BlockRef // `joinCluster` has set it
  const phase = heartbeatPhase(parts, head)

  const profile = node.chain.profile.now()
  const client = {
    id: options.clientId,
    version: profile.version ?? 'unknown',
    ...(enode !== undefined && { enode }),
  }
  const forks = feed.rules.announcedForks()
  const rules = feed.rules.record()
  const settings = node.settings?.now() ?? {}
  const suggestedTip = node.settings?.suggestedTip(head)

  // `usesClaims` announces that this master claims the blocks that it is about to publish, and waits for
  // those that another master has claimed.
  const heartbeat: Writable<Heartbeat> = { kind: 'heartbeat', phase, head, client, usesClaims: true }
  if (follower?.isHealing()) heartbeat.healing = true
  if (forks.length > 0) heartbeat.forks = forks
  if (stopped) heartbeat.stoppedAt = stopped.block
  if (rules) heartbeat.rules = rules
  if (Object.keys(settings).length > 0) heartbeat.settings = settings
  Object.assign(heartbeat, traceFormatField(profile.traceFormat))
  if (suggestedTip !== undefined) heartbeat.suggestedTip = suggestedTip
  return heartbeat
}

type Writable<T> = { -readonly [Key in keyof T]: T[Key] }

/** Returns the phase that a heartbeat reports, which also reflects maintenance and the state of the node. */
function heartbeatPhase({ deps, feed, reported }: HeartbeatParts, head: BlockRef): Heartbeat['phase'] {
  const { phase, maintaining } = reported
  if (maintaining && phase !== 'draining') return 'maintaining'
  if (phase !== 'serving') return phase

  // Report `syncing` while the node is disconnected, or stuck far behind another master's node, because this
  // master cannot lead then.
  const cannotLead = !deps.client.connected() || feed.readBack.isHoldingUp(head)
  return cannotLead ? 'syncing' : 'serving'
}
