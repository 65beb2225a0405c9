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
import { PeerBlocks } from '#replica/backfill/peer-blocks.ts'
import { createBlockServer } from '#replica/state-sync/serve/backfill.ts'
import { type CallDeps, callMember } from '#replica/state-sync/sources.ts'
import { notReady } from '#replica/state-sync/store-reads.ts'
import { GOSSIP_LOCATION } from '#cluster/snapshot/options.ts'
import { SnapshotBlocks } from '#cluster/snapshot/restore/history.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import type { ApplierThreadData } from './applier.ts'
import { wantsBackfill } from '#replica/backfill/options.ts'

interface Deps extends CallDeps {
  /** The port on which the applier's backfill requests blocks. */
  readonly backfillPort: MessagePort | undefined
  readonly openStore: () => Store
  readonly sharedStatus: SharedStatus
  readonly log: Logger
}

/** Serves this replica's backfill, and returns the handler that serves its blocks to other replicas. */
export async function startBlockExchange(
  options: ApplierThreadData['options'],
  deps: Deps,
  scope: Scope,
): Promise<StateHandlers> {
  const { backfillPort, sharedStatus, found, clock, random, log } = deps

  // Blocks come from storage locations (directories and S3), and from other replicas. A replica is either
  // discovered, or named in `--state-from` or as a `peer:` location.
  const locations = options.snapshots.filter((location) => location !== GOSSIP_LOCATION)
  const peerLocations = locations.filter((location) => locationKind(location) === 'peer')
  const storageLocations = locations.filter((location) => locationKind(location) !== 'peer')
  const named = [...options.stateFrom, ...peerLocations.map((location) => location.slice('peer:'.length))]

  // `found` returns the members that gossip has discovered, and is undefined without gossip.
  const caller = { id: options.id, secret: resolveSecret(options) }
  const isAlone = found === undefined && named.length === 0
  const peers = new PeerBlocks(
    { isAlone },
    {
      clock,
      random,
      log,
      addresses() {
        const discovered = found === undefined ? [] : found().replicas
        return discovered && [...new Set([...named, ...discovered])]
      },
      dial: (address, signal) => callMember({ ...caller, address }, deps, signal),
      signal: scope.signal,
    },
  )

  // Supply this replica's backfill, from snapshots first and then from other replicas.
  if (backfillPort !== undefined) {
    scope.defer(() => backfillPort.close())
    const readers: BlockReader[] = [peers]
    if (storageLocations.length > 0) {
      const repository = await openRepository(
        { ...options, snapshots: storageLocations, failsFast: true },
        scope.signal,
      )
      const chainId = (): string => String(deps.openStore().identity()?.chainId)
      readers.unshift(new SnapshotBlocks({ repository, chainId, clock, log }))
    }
    serveBlockSource(createBlockSource(readers), createMailbox(backfillPort))
  }

  // The sequence number is 0 until the applier's first commit.
  const view: Store['view'] = () => {
    if (sharedStatus.sequence() === 0) throw notReady('replica is starting')
    if (scope.signal.aborted) throw notReady('replica is shutting down')
    return deps.openStore().view()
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
