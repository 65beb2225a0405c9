/** A simulated replica with the production applier and keeper, whose peers call it directly. */
import { hash } from 'node:crypto'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { silent } from '#base/io/logger.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { aborted } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Horizon } from '#base/lib/options.ts'
import { openScope } from '#base/lib/scope.ts'
import {
  createStateRequester,
  createStateResponder,
  type StateRequester,
} from '#cluster/link/codec/state-sync.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { putSealedSegment, rowsOfSegment } from '#cluster/snapshot/repository/history.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { Catalog } from '#replica/history/catalog.ts'
import { Keeper } from '#replica/history/keeper.ts'
import { writePublication } from '#replica/history/local-history.ts'
import { sealedObjectHandlers, Sources } from '#replica/history/sources.ts'
import { runApplier } from '#replica/replica.ts'
import { createRpcThreadMux } from '#replica/rpc/server/rpc-thread-mux.ts'
import type { Applier } from '#replica/sync/follow/applier.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import type { Feed } from '#replica/sync/testing/feed.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { createStoreDisk, type StoreFaults } from '#sim/storage/key-value.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { noopMeter } from '#sim/world/meter.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import type { SealedSegment } from '#store/chunks/manifest.ts'
import { encodeAccount } from '#store/rows/rows.ts'
import { decodeTimeline, encodeTimeline, Kind } from '#store/sealed/timeline.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES, type SharedStatus } from '#store/progress/shared-status.ts'
import { createChainOpener, type OpenChain } from '#store/sealed/sealed-history.ts'
import type { Store } from '#store/store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { ObjectDisk } from './object-disk.ts'

/** Small, so that a run has several levels of segments, each of several chunks. */
export const SEGMENT_BLOCKS = 8
const CHUNK_BYTES_MAX = 4_000
const POLL_MS = 50
const WRONG_ACCOUNT = encodeAccount(new Uint8Array(8).fill(1), new Uint8Array(32), fromHex(EMPTY_CODE_HASH))

interface Deps {
  readonly world: World
  readonly feed: Feed
  /** All replicas, this one included. */
  readonly replicas: readonly HistoryReplica[]
  readonly count: (what: string) => void
}

export class HistoryReplica {
  readonly process: SimProcess
  readonly disk = createStoreDisk()
  readonly files = new ObjectDisk()
  readonly faults: StoreFaults = { killAtCommit: 0, killInSwitch: 0, full: false }
  /** The chunks that have been reported as damaged. */
  readonly damaged = new Set<string>()
  /** A change takes effect at the next start. */
  window: Horizon
  sharedStatus: SharedStatus | undefined

  readonly #deps: Deps
  #respond: ReturnType<typeof createStateResponder> | undefined

  constructor(name: string, window: Horizon, deps: Deps) {
    this.window = window
    this.#deps = deps
    this.process = new SimProcess(name, deps.world, (incarnation) => this.#run(incarnation))
  }

  /** Opens the store as a new RPC thread would. */
  reader(): Store {
    return openStore(this.disk.kv, { compress: noCompression, openChain: this.#chainOpener() })
  }

  /** Replaces the oldest segment of a stopped replica with one in which every account's first previous value is wrong. */
  async falsify(): Promise<void> {
    const objects = this.files.openOffline()
    const catalog = new Catalog(repositoryOf(objects), { nowMs: () => 0 })
    await catalog.load(silent)
    const oldest = catalog.all().sort((a, b) => a.first - b.first)[0] as SealedSegment

    const rows: Row[] = []
    for await (const batch of rowsOfSegment(oldest, catalog.repository))
      for (const row of batch) {
        const timeline = decodeTimeline(row)
        const versions = timeline.versions.with(0, {
          block: timeline.versions[0]?.block as number,
          value: WRONG_ACCOUNT,
        })
        encodeTimeline(row.key[HASH_BYTES] === Kind.account ? { ...timeline, versions } : timeline, rows)
      }

    const slices = { isOver: () => false, pause: async () => {} }
    await catalog.put(
      await putSealedSegment(oldest, [rows], { repository: catalog.repository, slices }),
      'served',
    )
    await catalog.remove(oldest)
  }

  #chainOpener(): OpenChain {
    return createChainOpener({
      locations: [this.files],
      checksum,
      onMissing: (name) => this.damaged.add(name),
    })
  }

  async #run(incarnation: Incarnation): Promise<void> {
    const { clock, log, random, name } = incarnation
    const { feed } = this.#deps
    const scope = openScope(name)
    const kv = this.disk.open(incarnation, this.faults, random)
    const store = openStore(kv, { compress: noCompression, policy: EAGER_MERGES })
    const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
    const metrics = createApplierMetrics(noopMeter)
    const { window } = this
    this.sharedStatus = sharedStatus
    incarnation.onEnd(() => (this.#respond = undefined))

    let applier: Applier | undefined
    scope.spawn('follow the feed', (signal) =>
      runApplier(
        { ...REPLICA_DEFAULTS, horizon: window, staleAfterMs: 300_000, verify: 'digest', commitRowsMax: 60 },
        {
          store,
          sharedStatus,
          compress: noCompression,
          clock,
          log,
          metrics,
          genesis: feed.chain.genesis,
          openLog: async () => ({ ...feed.log, close: async () => {} }),
          onApplier: (next) => (applier = next),
          rpcThreads: createRpcThreadMux().all,
        },
        signal,
      ),
    )

    scope.spawn('keep the state history', async (signal) => {
      while (sharedStatus.sequence() === 0) await clock.sleep(POLL_MS, signal)

      const objects = {
        ...this.files.open(incarnation, this.faults),
        reportDamage: (chunk: string) => void this.damaged.add(chunk),
      }
      const addresses = () =>
        this.#deps.replicas.filter((other) => other !== this).map(({ process }) => process.name)
      const dial = async (address: string) => this.#dial(address, incarnation)

      const keeper = new Keeper(
        { window, isDefaultWindow: false, segmentBlocks: SEGMENT_BLOCKS, loadPercent: 100 },
        {
          store: openStore(kv, { compress: noCompression }),
          catalog: new Catalog(repositoryOf(objects), clock),
          sources: new Sources(
            { isAlone: false },
            { addresses, dial, clock, random, log, signal, snapshots: undefined },
          ),
          openChain: this.#chainOpener(),
          takeDamaged: () => [...this.damaged].filter((chunk) => this.damaged.delete(chunk)),
          async publish(publication) {
            await clock.sleep(random.between(0, POLL_MS), signal)
            return applier?.tryCommit((writer) => writePublication(writer, publication)) === true
          },
          spareBytes: () => Number.POSITIVE_INFINITY,
          sharedStatus,
          meter: noopMeter,
          condition: metrics.condition,
          clock,
          log: { ...log, info: (message, fields) => this.#onInfo(message, () => log.info(message, fields)) },
        },
      )
      this.#respond = createStateResponder({
        ...sealedObjectHandlers(objects, this.files, clock),
        segments: keeper.serveSegments,
      })
      await keeper.run(signal)
    })

    await Promise.race([aborted(incarnation.signal), scope.failed])
    await scope.close()
  }

  #onInfo(message: string, write: () => void): void {
    if (message === 'copied state history') this.#deps.count('copied segments')
    write()
  }

  #dial(address: string, { clock, random }: Incarnation): StateRequester {
    const peer = this.#deps.replicas.find(({ process }) => process.name === address) as HistoryReplica
    return createStateRequester(async (request) => {
      await clock.sleep(random.between(1, 30))
      if (peer.#respond === undefined) throw new Fault('net/unreachable', `${address} is down`)
      return peer.#respond(request)
    })
  }
}

function repositoryOf(objects: ObjectStore): Repository {
  const sha256 = async (bytes: Uint8Array): Promise<string> => hash('sha256', bytes)
  return new Repository([objects], { sha256, checksum, chunkBytesMax: CHUNK_BYTES_MAX })
}
