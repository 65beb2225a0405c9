/**
 * Hosts a simulated master's local store. The production code follows the feed and builds the trie. Only the
 * download of the state is replaced: it is copied from the reference model, in one step.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { NO_ROWS } from '#ethereum/chain/trie/state-trie.ts'
import { assert } from '#base/lib/assert.ts'
import { bigintTo } from '#base/lib/bytes.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { ExecutorDeps } from '#master/execute/executor.ts'
import type { LocalStoreHost, RunningStore } from '#master/prove/local-store.ts'
import { createRpcThreadMux } from '#replica/rpc/server/rpc-thread-mux.ts'
import { runApplier } from '#replica/replica.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import type { Consensus } from '#sim/client/consensus.ts'
import { createFeedConnector } from '#sim/net/feed-client.ts'
import type { Network } from '#sim/net/network.ts'
import { createStoreDisk, type StoreDisk, type StoreFaults } from '#sim/storage/key-value.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { noopMeter } from '#sim/world/meter.ts'
import { compareEntries, END_KEY, type Entry, FIRST_KEY, NO_SLOT } from '#store/base-state/entries.ts'
import { addCodes, addRange, resetSyncedState } from '#store/base-state/synced-state.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { encodeAccount, encodeSlot } from '#store/rows/rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store } from '#store/store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { FEED } from './addresses.ts'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'

/** A master's local store as it survives restarts, and its current faults. */
export interface LocalStoreDisk {
  files: { readonly store: StoreDisk; readonly copy: KeyValue } | undefined
  isDiskLow: boolean
  /** If true, the store's threads fail. */
  isCrashing: boolean
  /** If true, the store reads nothing from the feed. */
  isStalled: boolean
  /** If true, every balance reads wrong, and at odd heads the trie is empty too, until the store is deleted. */
  isCorrupt: boolean
  /** True once a fault has given the master a reason to delete this store. */
  wasHit: boolean
  onRemove?: () => void
  /** Called with the records that the master is about to append to the feed. */
  onAppend?: (records: readonly Uint8Array[]) => void
}

export interface LocalStoreDeps {
  readonly local: LocalStoreDisk
  readonly genesis: Genesis | undefined
  readonly consensus: Consensus
  readonly horizonBlocks: number
  readonly network: Network
  readonly faults: StoreFaults
  readonly random: Prng
}

const STEP_MS = 40
/** Threads take a while to start, so the master meets its first blocks without the store. */
const START_MS_MAX = 800
/** Few enough that a build spans several blocks, reorgs and kills. */
const LEAVES_PER_STEP = 6
/** Small enough that some reorgs need several transactions. */
const COMMIT_ROWS_MAX = 60
/** In an account record, which starts with an 8-byte nonce and a 32-byte balance. */
const BALANCE_LAST_BYTE = 39

export function createLocalStoreDisk(): LocalStoreDisk {
  return {
    files: undefined,
    isDiskLow: false,
    isCrashing: false,
    isStalled: false,
    isCorrupt: false,
    wasHit: false,
  }
}

/** Opens a local store for reading. Returns undefined if there is none, or if it has no identity yet. */
export function readLocalStore({ files }: LocalStoreDisk): Store | undefined {
  const store = files && openStore(files.store.kv, { compress: noCompression, copy: files.copy })
  return store?.identity() && store
}

/** Creates the host that writes the store, and the function with which the executor opens it. */
export function hostLocalStore(
  incarnation: Incarnation,
  deps: LocalStoreDeps,
): { readonly host: LocalStoreHost; readonly openStore: ExecutorDeps['openStore'] } {
  const { local } = deps
  return {
    host: {
      exists: () => (deps.genesis ?? local.files) !== undefined,
      mayBeFilled: true,
      hasSource: () => true,
      spareBytes: () => (local.isDiskLow ? -1 : Number.POSITIVE_INFINITY),
      requiredBytes: () => 0,
      start: () => startStore(incarnation, deps),
      async remove() {
        local.onRemove?.()
        Object.assign(local, {
          files: undefined,
          isCorrupt: false,
          wasHit: local.isCrashing || local.isDiskLow,
        })
        return 0
      },
    },
    openStore() {
      const store = readLocalStore(local) as Store
      const { files } = local
      const view = (): StoreView => {
        assert(local.files === files, 'a store is closed before it is deleted')
        return local.isCorrupt ? corrupted(store.view()) : store.view()
      }
      return { store: { view }, close() {} }
    },
  }
}

/** Does what an operator would after a master has rejected a valid block for lack of a witness. */
export function replaceCorruptStore(local: LocalStoreDisk, incarnation: Incarnation): void {
  if (!local.isCorrupt) return
  incarnation.after(STEP_MS, () => {
    incarnation.killAndRestart('is restarted without its corrupt store')
    Object.assign(local, { files: undefined, isCorrupt: false })
  })
}

function startStore(incarnation: Incarnation, deps: LocalStoreDeps): RunningStore {
  const { local, network } = deps
  const { clock } = incarnation
  const { store: disk, copy } = (local.files ??= { store: createStoreDisk(), copy: memoryKeyValue() })
  const kv = disk.open(incarnation, deps.faults, deps.random)
  const store = openStore(kv, {
    compress: noCompression,
    trie: true,
    holds: 'state',
    copy,
    policy: EAGER_MERGES,
  })
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const openFeed = createFeedConnector(FEED, 'replica', { incarnation, network })
  const scope = openScope('local store')
  const stalling = (feed: RecordLog): RecordLog => ({
    read: (from, options) => feed.read(from, options),
    async *tail(from, signal) {
      for await (const records of feed.tail(from, signal)) {
        while (local.isStalled) await clock.sleep(STEP_MS, signal)
        yield records
      }
    },
    bounds: () => feed.bounds(),
    identity: () => feed.identity(),
    close: () => feed.close(),
    append: (records) => feed.append(records),
  })
  const options = {
    ...REPLICA_DEFAULTS,
    horizon: { kind: 'blocks', blocks: deps.horizonBlocks },
    staleAfterMs: 300_000,
    verify: 'digest',
    isLocalStore: true,
    commitRowsMax: COMMIT_ROWS_MAX,
  } as const
  const followDeps = {
    store,
    sharedStatus,
    compress: noCompression,
    clock,
    log: incarnation.log,
    metrics: createApplierMetrics(noopMeter),
    genesis: deps.genesis,
    openLog: async () => stalling(await openFeed()),
    rpcThreads: createRpcThreadMux().all,
  }
  scope.spawn('follow the feed', async (signal) => {
    await clock.sleep(deps.random.between(0, START_MS_MAX), signal)
    await runApplier(options, followDeps, signal)
  })
  scope.spawn('fill and prove', async (signal) => {
    for (; ; await clock.sleep(STEP_MS, signal)) {
      if (local.isCrashing) throw new Fault('thread/failed', 'the thread has crashed')
      if (!sharedStatus.isReady() || deps.genesis !== undefined) continue
      withView(store, (storeView) => copyState(storeView, copy, deps.consensus))
      if (!store.keepsTrie()) store.buildTrie(LEAVES_PER_STEP)
    }
  })
  return {
    poll() {
      // `Fault`s are the master's business, but a failed assertion is a bug that the run must report.
      if (scope.signal.aborted && faultCode(scope.signal.reason) === undefined)
        incarnation.after(0, () => scope.signal.throwIfAborted())
      scope.signal.throwIfAborted()
      return {
        isOpen: sharedStatus.sequence() > 0,
        isCaughtUp: sharedStatus.isReady(),
        isHalted: sharedStatus.conditions().includes('replica/bad-frame'),
        isAheadOfFeed: sharedStatus.conditions().includes('feed/truncated'),
        rejoin: sharedStatus.rejoinProgress(),
        filled: 1,
        progress: sharedStatus.applied() + sharedStatus.sequence(),
      }
    },
    stop: () => scope.close().catch(() => {}),
  }
}

/** Writes the whole state at the store's head, unless the store has a valid copy. */
function copyState(storeView: StoreView, copy: KeyValue, consensus: Consensus): void {
  const block = consensus.block(storeView.heads.head.hash)
  if (block === undefined || storeView.catchingUpTo !== undefined || storeView.stateSyncMarker()) return
  if (storeView.isInGap(block.number)) return
  const { accounts, slots } = block.state.contents()
  const entries: Entry[] = [
    ...accounts.flatMap(({ address, after }) =>
      after
        ? {
            account: keccak256(address),
            slot: NO_SLOT,
            value: encodeAccount(bigintTo(after.nonce, 8), bigintTo(after.balance, 32), after.codeHash),
          }
        : [],
    ),
    ...slots.map(({ address, key, value }) => ({
      account: keccak256(address),
      slot: keccak256(key),
      value: encodeSlot(value),
    })),
  ]
  resetSyncedState(copy, storeView.first())
  addCodes(copy, [...block.state.codes.values()])
  const range = { from: FIRST_KEY, to: END_KEY, entries: entries.toSorted(compareEntries) }
  addRange(copy, range, { readAt: storeView.heads.head, secondsLeft: 0 })
}

function corrupted(storeView: StoreView): StoreView {
  return {
    ...storeView,
    trieRows: (number) => (storeView.heads.head.number % 2 === 1 ? NO_ROWS : storeView.trieRows(number)),
    stateAt(number) {
      const state = storeView.stateAt(number)
      return {
        account(address, out) {
          const found = state.account(address, out)
          out[BALANCE_LAST_BYTE] = (out[BALANCE_LAST_BYTE] as number) ^ 1
          return found
        },
        slot: (address, slot, out) => state.slot(address, slot, out),
        code: (hash) => state.code(hash),
        blockHash: (at, out) => state.blockHash(at, out),
      }
    },
  }
}
