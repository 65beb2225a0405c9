/**
 * Tracks the status that a master reports to gateways: the cluster's heads, as fork choice has decided them
 * from the feed's records, its node's head, and whether that node is out of service for maintenance.
 */
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { StoreIdentity } from '#store/identity.ts'
import type { LinkHead } from '#cluster/link/codec/head.ts'
import {
  type ClientSummary,
  RESOURCES,
  type Resource,
  type StopReport,
  type UntrustedRules,
} from '#cluster/link/codec/master-status.ts'
import { type ClientProfile, oldestAt } from '#master/profile/profile.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { MasterConditions } from '#master/metrics.ts'
import type { SettingsTracker } from '#master/profile/settings-tracker.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import type { ProverName } from '#master/prove/prover.ts'
import type { NodeHead } from '#master/status/node-head.ts'
import type { RecentBlocks } from '#master/status/recent-blocks.ts'
import type { ReportedState } from '#master/status/reported-state.ts'
import type { WatchedNode } from '#master/watch-node.ts'
import type { Finality, SharedFinality } from '#master/status/shared-finality.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { ChainView } from './sent-transactions.ts'
import { isOtherClient } from '#master/profile/remedies.ts'
import { type ClientChain, hasBlock } from '#ethereum/chain/block/client-chain.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { extendBlocks } from '#master/client/recent-blocks.ts'
import type { StatusListener } from '#cluster/link/server-deps.ts'

/** The conditions in which the master does not follow the feed. */
const OFF_FEED = ['feed/unreachable', 'feed/silent', 'master/pipeline-failed'] as const

export interface MasterStatusSource {
  /** Resolves once this master knows its cluster, from the feed or from its checkpoint. */
  readonly joined: Promise<StoreIdentity>
  /** Returns the current status, or undefined until the master knows its cluster. */
  now(): TrackedStatus | undefined
  /** Subscribes to status changes and returns a function that unsubscribes. */
  onChange(changed: StatusListener): () => void
}

export interface TrackedStatus {
  readonly isDraining: boolean
  /** One past the last feed position that the master has read. */
  readonly applied: number
  /** The newest heads that fork choice decided, in order. */
  readonly decided: readonly LinkHead[]
  /** The number of the node's head. */
  readonly clientNumber: number
  readonly chain?: ChainView | undefined
  /** How many blocks the node is behind the highest decided head. */
  readonly behind: number
  /**
   * True if the node may stall, because one of its masters holds or has requested a maintenance lease, the
   * cluster's permission for that.
   */
  readonly isMaintained: boolean
  /** True for a dev node, which can change its state without a block. */
  readonly isDevNode: boolean
  /** The master that ranks first in the order in which masters publish a block. */
  readonly leader: string | undefined
  readonly conditions: readonly ConditionCode[]
  readonly recentBlocks?: RecentBlocks | undefined
  readonly mismatch?: string | undefined
  readonly stopped?: StopReport | undefined
  readonly rules?: UntrustedRules | undefined
  readonly setCondition?: MasterConditions['set']
  readonly profile?: ClientProfile | undefined
  /** True from a reconnect to the node until its profile has been probed again. */
  readonly isProfileStale?: boolean
  /**
   * The newest block that is finalized both on the feed and at the node. Undefined while the node's finalized
   * blocks cannot be relied on.
   */
  readonly finality?: Finality | undefined
  readonly settings?: SettingsTracker | undefined
  readonly summary?: ClientSummary | undefined
  readonly clientChain?: Omit<ClientChain, 'callsMax'> | undefined
  /** Returns the timestamp of one of the node's recent heads, if that is known. */
  readonly timestampOf?: (block: BlockRef) => number | undefined
  readonly traceFormat?: TraceFormat | undefined
}

/**
 * The feed as the status reports it. It is read from the feed itself, or restored from the checkpoint, the
 * copy that the master's previous run has saved.
 */
interface FeedView {
  readonly readBack: ReadBack
  /** Undefined beside a dev node, which may revert any block. */
  readonly finality: SharedFinality | undefined
}

export interface StatusTracker extends MasterStatusSource {
  /**
   * Starts to report the status from a view of the feed, which replaces any earlier one.
   *
   * @param position the last position that the view covers, if it has read no record itself
   */
  join(identity: StoreIdentity, view: FeedView, position?: number): void
  /** Returns the finality of the current view, or undefined if there is none. */
  finality(): SharedFinality | undefined
  /** Returns the ids of the masters on the feed, or undefined until this one knows its cluster. */
  masters(): readonly string[] | undefined
  readonly changed: StatusListener
}

/**
 * The sources of the status. Each function returns undefined until the starting master has created that part
 * (stage.ts).
 */
interface StatusParts {
  readonly clientId: string
  readonly nodeHead: NodeHead
  readonly reported: ReportedState
  readonly conditions: MasterConditions
  readonly recentBlocks: RecentBlocks
  readonly node: () => WatchedNode | undefined
  readonly provenHead: () => BlockRef | undefined
  readonly proofSource: () => ProverName | undefined
}

/** Creates the tracker, which assembles the status from its sources each time that it is read. */
export function createStatusTracker(parts: StatusParts): StatusTracker {
  const { clientId, nodeHead, reported, conditions, recentBlocks } = parts
  const joined = Promise.withResolvers<StoreIdentity>()
  const listeners = new Set<StatusListener>()

  let view: FeedView | undefined
  let restoredAt = -1

  return {
    joined: joined.promise,
    join(identity, newView, position = restoredAt) {
      restoredAt = position
      view = newView
      joined.resolve(identity)
    },
    finality: () => view?.finality,
    masters: () => view && [...view.readBack.clients().keys()],
    changed(change) {
      for (const listener of listeners) listener(change)
    },
    onChange(changed) {
      listeners.add(changed)
      return () => listeners.delete(changed)
    },
    now() {
      if (view === undefined) return undefined

      const { readBack, finality } = view
      const node = parts.node()
      const profile = node?.chain.profile
      const clientNumber = nodeHead.number()
      const heads = readBack.heads()
      const hasFeed = !OFF_FEED.some((code) => conditions.has(code))
      const highest = heads?.head.number ?? 0

      return {
        isDraining: reported.phase === 'draining',
        isDevNode: node?.isDevNode === true,
        leader: readBack.leader(),
        conditions: conditions.all(),
        recentBlocks,
        mismatch: reported.mismatch,
        stopped: reported.stopped,
        rules: reported.untrustedRules,
        setCondition: conditions.set,
        profile: profile?.now(),
        isProfileStale: profile?.isCurrent() === false,
        finality: finalityOf(profile, finality),
        settings: node?.settings,
        summary: profile && summarizeClient(profile, parts.proofSource, clientNumber),
        clientChain: clientChainOf(parts, view),
        timestampOf: (block) => nodeHead.timestampOf(block),
        traceFormat: readBack.generation()?.body.settings.traceFormat ?? 'reth',
        applied: (readBack.last()?.position ?? restoredAt) + 1,
        decided: readBack.decided(),
        clientNumber,
        chain: heads && { ...heads, startBlockNumber: readBack.startBlockNumber(), clientNumber },
        behind: Math.max(0, highest - clientNumber),
        // Ignore maintenance while the master does not follow the feed, because it would never see a lease
        // end.
        isMaintained:
          hasFeed &&
          (reported.maintaining || readBack.leases.open().some(({ client }) => client === clientId)),
      }
    },
  }
}

/**
 * Returns the node's newest blocks, for gateways that take their head from the node while the feed does not
 * move. Returns undefined if they are not known yet, or if the node's chain conflicts with the cluster's.
 *
 * The result also says up to which block that chain is proven. That is the higher of this master's proven
 * head and the feed's head, unless the node has another block at its height, and at least the feed's
 * finalized block. If the master has found a block to be invalid, it is that block's parent.
 */
function clientChainOf(parts: StatusParts, { readBack, finality }: FeedView): TrackedStatus['clientChain'] {
  const { clientId, nodeHead, conditions } = parts
  const { stopped } = parts.reported

  // Take the node's chain from the last poll, and add a head that has been fetched since.
  const polled = nodeHead.polledChain
  const polledChain = polled && { ...polled, blocks: extendBlocks(polled.blocks, nodeHead.unpolled) }
  const heads = readBack.heads()

  if (polledChain === undefined || heads === undefined) return undefined

  // `hasConflict` means that the node has another block at the height of the feed's finalized block.
  if (finality?.hasConflict || conditions.has('master/reorg-too-deep')) return undefined

  // The proven blocks count only if the node's chain does not contradict them.
  const proven = [parts.provenHead() ?? heads.head, heads.head].filter(
    (block) => hasBlock(polledChain, block) !== false,
  )
  const provenNumber = stopped?.isDisproved
    ? stopped.block - 1
    : Math.max(heads.finalized.number, ...proven.map(({ number }) => number))

  // Use the node's safe and finalized blocks, or the feed's if it reports none. A safe block that is off the
  // node's chain or above its head is from before a reorg, so the finalized block replaces it.
  const { safe = heads.safe, finalized = heads.finalized } = polledChain
  const isSafeStale = hasBlock(polledChain, safe) === false || safe.number > polledChain.blocks[0].number

  return {
    ...polledChain,
    safe: isSafeStale ? finalized : safe,
    finalized: finalized.number > heads.finalized.number ? finalized : heads.finalized,
    clientId,
    provenNumber,
    isDisproved: stopped?.isDisproved === true,
  }
}

/** Returns the finality, or undefined while the node's profile is stale or the node is not ready. */
function finalityOf(
  profile: ProfileTracker | undefined,
  finality: SharedFinality | undefined,
): Finality | undefined {
  return profile?.isCurrent() && profile.now().notReadyReason === undefined ? finality?.now() : undefined
}

/** Summarises the profile of a node whose head has the number `head`, for gateways. */
function summarizeClient(
  profile: ProfileTracker,
  proofSource: StatusParts['proofSource'],
  head: number,
): ClientSummary {
  const now = profile.now()

  const oldest: Partial<Record<Resource, number>> = {}
  for (const resource of RESOURCES) {
    if (now[resource].kind === 'offered') oldest[resource] = oldestAt(now[resource], head)
  }

  return {
    version: now.version ?? '',
    source: profile.isSufficient() ? (proofSource() ?? 'none') : 'none',
    sideChains: profile.sideChains(),
    ...(isOtherClient(now) && { isOtherClient: true }),
    oldest,
    ...(now.storedReceipts.kind === 'offered' && { oldestReceipts: oldestAt(now.storedReceipts, head) }),
  }
}
