/**
 * Starts the exchange of old blocks in a replica's state sync thread. It fetches blocks from snapshots and
 * other replicas for the *backfill*, the applier's task that fills the block history. It also serves this
 * replica's blocks to other replicas.
 */
import type { MessagePort } from 'node:worker_threads'
import { resolveSecret } from '#service/runtime/credentials/secret.ts'
import { locationKind } from '#service/options/roles/snapshot.ts'
import { openRepository } from '#service/snapshot/locations.ts'
import type { Logger } from '#base/io/logger.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { StateHandlers } from '#cluster/link/codec/state-sync.ts'
import { type BlockReader, createBlockSource, serveBlockSource } from '#replica/backfill/block-source.ts'
import { askForBlocks, PeerRanges, type PeerRangesDeps } from '#replica/backfill/peer-ranges.ts'
import { createBlockServer } from '#replica/state-sync/serve/backfill.ts'
import { type CallDeps, callMember } from '#replica/state-sync/sources.ts'
import { notReady } from '#replica/state-sync/store-reads.ts'
import { GOSSIP_LOCATION } from '#cluster/snapshot/options.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import { SnapshotBlocks } from '#cluster/snapshot/restore/history.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import type { ApplierThreadData } from './applier.ts'
import { wantsBackfill } from '#replica/backfill/options.ts'

interface Deps extends CallDeps {
  readonly openStore: () => Store
  readonly sharedStatus: SharedStatus
  readonly log: Logger
}

/** The sources from which old blocks and their state history come, and the store from which they are served. */
export interface Exchange {
  /** The storage locations of snapshots (directories and S3), if there are any. */
  readonly snapshots: Repository | undefined
  readonly peerDeps: Omit<PeerRangesDeps, 'what' | 'ask'>
  /** True if the replica has no way to learn of others. */
  readonly isAlone: boolean
  /** @throws Fault state-sync/not-ready unless the store is open */
  readonly view: Store['view']
}

/** Opens a replica's sources of history. @throws Fault options/* */
export async function openExchange(
  options: ApplierThreadData['options'],
  deps: Deps,
  scope: Scope,
): Promise<Exchange> {
  const { sharedStatus, found, clock, random, log } = deps

  // A replica is either discovered, or named in `--state-from` or as a `peer:` location.
  const locations = options.snapshots.filter((location) => location !== GOSSIP_LOCATION)
  const peerLocations = locations.filter((location) => locationKind(location) === 'peer')
  const storage = locations.filter((location) => locationKind(location) !== 'peer')
  const named = [...options.stateFrom, ...peerLocations.map((location) => location.slice('peer:'.length))]
  const caller = { id: options.id, secret: resolveSecret(options) }

  return {
    snapshots:
      storage.length > 0
        ? await openRepository({ ...options, snapshots: storage, failsFast: true }, scope.signal)
        : undefined,
    peerDeps: {
      clock,
      random,
      log,
      // `found` returns the members that gossip has discovered, and is undefined without gossip.
      addresses() {
        const discovered = found === undefined ? [] : found().replicas
        return discovered && [...new Set([...named, ...discovered])]
      },
      dial: (address, signal) => callMember({ ...caller, address }, deps, signal),
      signal: scope.signal,
    },
    isAlone: found === undefined && named.length === 0,
    // The sequence number is 0 until the applier's first commit.
    view() {
      if (sharedStatus.sequence() === 0) throw notReady('replica is starting')
      if (scope.signal.aborted) throw notReady('replica is shutting down')
      return deps.openStore().view()
    },
  }
}

/**
 * Serves this replica's backfill, and returns the handler that serves its blocks to other replicas.
 *
 * @param deps.backfillPort the port on which the applier's backfill requests blocks
 */
export function startBlockExchange(
  options: ApplierThreadData['options'],
  deps: Deps & Exchange & { readonly backfillPort: MessagePort | undefined },
  scope: Scope,
): StateHandlers {
  const { backfillPort, snapshots: repository, peerDeps, isAlone, view, sharedStatus, clock, log } = deps
  const peers = new PeerRanges({ isAlone }, { ...peerDeps, what: 'blocks', ask: askForBlocks })

  // Supply this replica's backfill, from snapshots first and then from other replicas.
  if (backfillPort !== undefined) {
    scope.defer(() => backfillPort.close())
    const chainId = (): string => String(deps.openStore().identity()?.chainId)
    const readers: BlockReader[] = repository
      ? [new SnapshotBlocks({ repository, chainId, clock, log }), peers]
      : [peers]
    serveBlockSource(createBlockSource(readers), createMailbox(backfillPort))
  }

  // If no replica has a block, the replicas elect one that fetches it from the node. A replica that knows no
  // other replica will fetch its blocks from the node in any case. It therefore claims to be fetching even
  // before it begins, so that the replicas which know it copy its blocks instead of electing another. It
  // stops claiming that once its backfill is complete, or has raised a condition.
  const willFetch = (): boolean =>
    isAlone &&
    wantsBackfill(options) &&
    sharedStatus.backfillProgress()?.permille !== 1_000 &&
    !sharedStatus.conditions().some((code) => code.startsWith('backfill/'))
  const election = () => ({ ...peers.election(), ...(willFetch() && { claim: 'fetching' as const }) })

  return { blocks: createBlockServer(options.syncDutyCyclePercent, { store: { view }, election, clock }) }
}
