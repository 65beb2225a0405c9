/**
 * Tracks the status that a master reports over its link: the heads that fork choice decided, its node's
 * head, and whether that node is under maintenance.
 */
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { StoreIdentity } from '#store/identity.ts'
import type { LinkHead } from '#cluster/link/codec/head.ts'
import { type ClientSummary, RESOURCES, type Resource } from '#cluster/link/codec/master-status.ts'
import { type ClientProfile, oldestAt } from '#master/profile/profile.ts'
import type { Session } from '#master/session/session.ts'
import type { Finality } from '#master/session/shared-finality.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { ChainView } from './sent-transactions.ts'
import { isOtherClient } from '#master/profile/remedies.ts'
import { type ClientChain, hasBlock } from '#ethereum/chain/block/client-chain.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { extendBlocks } from '#master/client/recent-blocks.ts'
import { forksIn } from '#ethereum/chain/fork/fork-keys.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import type { StatusListener } from '#cluster/link/server-deps.ts'

const OFF_FEED = ['feed/unreachable', 'feed/silent', 'master/pipeline-failed'] as const

export interface MasterStatusSource {
  /** Resolves once this master has joined its feed. */
  readonly joined: Promise<StoreIdentity>
  /** Returns the current status, or undefined until the master has joined its feed. */
  now(): TrackedStatus | undefined
  /** Subscribes to status changes and returns a function that unsubscribes. */
  onChange(changed: StatusListener): () => void
}

export interface TrackedStatus {
  readonly isDraining: boolean
  readonly applied: number
  /** The newest heads that fork choice decided, in order. */
  readonly decided: readonly LinkHead[]
  readonly clientNumber: number
  readonly chain?: ChainView | undefined
  /** How many blocks the node is behind the highest decided head. */
  readonly behind: number
  /** True if the node may stall, because one of its masters holds or has requested a maintenance lease. */
  readonly isMaintained: boolean
  /** True for a dev node, which can change its state without a block. */
  readonly isDevNode: boolean
  /** The master that publishes first. */
  readonly leader: string | undefined
  readonly conditions: readonly ConditionCode[]
  readonly recentBlocks?: Session['recentBlocks']
  readonly mismatch?: Session['mismatch']
  readonly stopped?: Session['stopped']
  readonly rules?: Session['untrustedRules']
  /** Lists the forks that the node is known to schedule. */
  readonly forks?: () => readonly ScheduledFork[]
  readonly setCondition?: Session['conditions']['set']
  readonly profile?: ClientProfile | undefined
  /** True from a reconnect until the next probe. */
  readonly isProfileStale?: boolean
  /** Undefined while the node's finalized blocks cannot be relied on. */
  readonly finality?: Finality | undefined
  readonly settings?: Session['settings'] | undefined
  readonly summary?: ClientSummary | undefined
  readonly clientChain?: Omit<ClientChain, 'callsMax'> | undefined
  readonly traceFormat?: TraceFormat | undefined
}

export interface StatusTracker extends MasterStatusSource {
  /** @param position the last position that `readBack` covers, if it has read no record itself */
  join(identity: StoreIdentity, readBack: ReadBack, position?: number): void
  /** Returns the ids of the masters on the feed, or undefined until this one has joined. */
  masters(): readonly string[] | undefined
  readonly changed: StatusListener
}

export function createStatusTracker(session: () => Session): StatusTracker {
  const joined = Promise.withResolvers<StoreIdentity>()
  const listeners = new Set<StatusListener>()
  let readBack: ReadBack | undefined
  let restoredAt = -1
  const forks = (): readonly ScheduledFork[] => {
    const rules = session().rules?.now()
    return rules ? [...forksIn(rules.config.json), ...rules.forks] : []
  }
  return {
    joined: joined.promise,
    join(identity, its, position = restoredAt) {
      restoredAt = position
      readBack = its
      joined.resolve(identity)
    },
    masters: () => readBack && [...readBack.clients().keys()],
    changed(change) {
      for (const listener of listeners) listener(change)
    },
    onChange(changed) {
      listeners.add(changed)
      return () => listeners.delete(changed)
    },
    now() {
      if (readBack === undefined) return undefined
      const { phase, maintaining, clientHead, polledNumber, options, isDevNode, conditions } = session()
      const clientNumber = Math.max(clientHead?.number ?? 0, polledNumber ?? 0)
      const heads = readBack.heads()
      const hasFeed = !OFF_FEED.some((code) => conditions.has(code))
      const highest = heads?.head.number ?? 0
      return {
        isDraining: phase === 'draining',
        isDevNode,
        leader: readBack.leader(),
        conditions: conditions.all(),
        recentBlocks: session().recentBlocks,
        mismatch: session().mismatch,
        stopped: session().stopped,
        rules: session().untrustedRules,
        forks,
        setCondition: conditions.set,
        profile: session().profile?.now(),
        isProfileStale: session().profile?.isCurrent() === false,
        finality: finalityOf(session()),
        settings: session().settings,
        summary: summarizeClient(session(), clientNumber),
        clientChain: clientChainOf(session(), readBack),
        traceFormat: readBack.generation()?.body.settings.traceFormat ?? 'reth',
        applied: (readBack.last()?.position ?? restoredAt) + 1,
        decided: readBack.decided(),
        clientNumber,
        chain: heads && { ...heads, startBlockNumber: readBack.startBlockNumber(), clientNumber },
        behind: Math.max(0, highest - clientNumber),
        // Without the feed, no lease could end.
        isMaintained:
          hasFeed &&
          (maintaining || readBack.leases.open().some(({ client }) => client === options.clientId)),
      }
    },
  }
}

function clientChainOf(session: Session, readBack: ReadBack): TrackedStatus['clientChain'] {
  const { polledChain: polled, unpolledHead, options, stopped, finality, conditions } = session
  const polledChain = polled && { ...polled, blocks: extendBlocks(polled.blocks, unpolledHead) }
  const heads = readBack.heads()
  if (polledChain === undefined || heads === undefined) return undefined
  if (finality?.hasConflict || conditions.has('master/reorg-too-deep')) return undefined
  const proven = [session.provenHead?.() ?? heads.head, heads.head].filter(
    (block) => hasBlock(polledChain, block) !== false,
  )
  const { safe = heads.safe, finalized = heads.finalized } = polledChain
  return {
    ...polledChain,
    // The safe block may be from before a reorg.
    safe:
      hasBlock(polledChain, safe) === false || safe.number > polledChain.blocks[0].number ? finalized : safe,
    finalized: finalized.number > heads.finalized.number ? finalized : heads.finalized,
    clientId: options.clientId,
    provenNumber: stopped?.isDisproved
      ? stopped.block - 1
      : Math.max(heads.finalized.number, ...proven.map(({ number }) => number)),
    isDisproved: stopped?.isDisproved === true,
  }
}

function finalityOf({ profile, finality }: Session): Finality | undefined {
  return profile?.isCurrent() && profile.now().notReadyReason === undefined ? finality?.now() : undefined
}

function summarizeClient({ profile, source }: Session, head: number): ClientSummary | undefined {
  if (profile === undefined || source === undefined) return undefined
  const now = profile.now()
  const oldest: Partial<Record<Resource, number>> = {}
  for (const resource of RESOURCES)
    if (now[resource].kind === 'offered') oldest[resource] = oldestAt(now[resource], head)
  return {
    version: now.version ?? '',
    source: profile.isSufficient() ? source() : 'none',
    sideChains: profile.sideChains(),
    ...(isOtherClient(now) && { isOtherClient: true }),
    oldest,
    ...(now.storedReceipts.kind === 'offered' && { oldestReceipts: oldestAt(now.storedReceipts, head) }),
  }
}
