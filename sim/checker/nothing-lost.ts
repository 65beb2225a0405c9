/**
 * Checker for P5 (nothing lost, nothing applied twice):
 * - Every acknowledged record is on the feed, unchanged. The feed monitor also checks this during the run.
 * - Every accepted transaction has reached a node.
 * - Every table of a replica's store equals that of a store rebuilt from the feed in one pass without faults.
 */
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert } from '#base/lib/assert.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import { silent } from '#base/io/logger.ts'
import { createFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import { Applier } from '#replica/sync/follow/applier.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { encodeFeedProgress } from '#store/progress/feed-progress.ts'
import { readStartingPoint } from '#replica/sync/follow/starting-point.ts'
import { noopMeter } from '#sim/world/meter.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import type { StoreIdentity } from '#store/identity.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { comparable, type Dump, dumpTables } from '#store/testing/dump.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { Checker, CheckerDeps } from './checker.ts'

/** Tables whose rows do not depend on the block at which a store has started. */
const INDEPENDENT_OF_START: readonly string[] = ['accounts', 'storage', 'headers', 'bodies', 'receipts']

export function createNothingLostChecker(
  { world, cluster, consensus }: CheckerDeps,
  genesis: Genesis,
): Checker {
  const fail = (what: string): void => world.violate('P5', what)
  /**
   * A store that started with partial state also retains rows that it learned from blocks that were later
   * undone.
   */
  const mayHaveExtraRows = (table: string): boolean =>
    cluster.isAttached && (table === 'accounts' || table === 'storage')
  /** Clearing an account's storage records the rows that the store has for it, including those extra ones. */
  const mayDiffer = (table: string): boolean =>
    cluster.isAttached &&
    consensus.canonical().head.forked?.change === 'deletion' &&
    (table === 'history' || table === 'changes')
  return {
    onResponse({ exchange, items }) {
      for (const [i, query] of exchange.queries.entries()) {
        const item = items[i]
        if (query.kind !== 'send' || item === undefined || 'error' in item) continue
        if (item.result !== query.transaction)
          fail(`${exchange.user} sent ${query.transaction} and got the hash ${String(item.result)}`)
        if (!cluster.clients.some(({ client }) => client.hasReceived(query.transaction)))
          fail(`transaction ${query.transaction} of ${exchange.user} was accepted, but no node received it`)
      }
    },
    onEnd() {
      const records = cluster.monitor.records()
      const ackedNext = cluster.monitor.ackedNext()
      if (records.length < ackedNext)
        return fail(`feed position ${ackedNext - 1} was acknowledged, but the feed ends at ${records.length}`)
      const [first] = cluster.replicas
      const identity = first && openStore(first.disk.kv, { compress: noCompression }).identity()
      if (identity === undefined) return fail('a replica has no store')
      const rebuild = (trie: boolean): KeyValue | undefined =>
        cluster.replicas.some((replica) => replica.trie === trie)
          ? rebuildFromFeed(records, identity, { genesis, trie, horizonBlocks: cluster.horizonBlocks })
          : undefined
      const plain = rebuild(false)
      const proven = rebuild(true)
      // A block that the feed has lost may be proven in another way the second time, and a store keeps the first frame:
      // its source, whether it had rules, and its preimages.
      let lost: readonly Dump[] | undefined
      const wasLost = (table: keyof Dump, row: string): boolean =>
        (table === 'headers' || table === 'bodies' || table === 'changes') &&
        (lost ??= cluster.monitor
          .lostFeeds()
          .filter(({ length }) => length > 0)
          .map((feed) =>
            rebuildFromFeed(feed, identity, { genesis, trie: false, horizonBlocks: cluster.horizonBlocks }),
          )
          .map(dumpTables)).some((dump) => dump[table].includes(row))
      for (const { process, disk, trie } of cluster.replicas) {
        const own = comparable(dumpTables(disk.kv))
        const rebuilt = (trie ? proven : plain) as KeyValue
        const fresh = comparable(dumpTables(rebuilt))
        // When it rejoins the feed, a store is spared a reset to a block that it has, and is reset if it cannot undo a gap.
        const hasOtherStart = cluster.monitor.lostFeeds().length > 0 && startOf(disk.kv) !== startOf(rebuilt)
        /** A start block has no frame, so its header lacks what a frame without rules adds. */
        const isBareHeader = (table: string, row: string): boolean =>
          hasOtherStart &&
          table === 'headers' &&
          Number(row.slice(0, 10)) === Math.max(startOf(disk.kv), startOf(rebuilt))
        for (const table of Object.keys(fresh) as (keyof typeof fresh)[]) {
          if (mayDiffer(table)) continue
          if (hasOtherStart && !INDEPENDENT_OF_START.includes(table)) continue
          const difference = firstDifference(
            mayHaveExtraRows(table) || hasOtherStart ? commonRows(own[table], fresh[table]) : own[table],
            hasOtherStart ? commonRows(fresh[table], own[table]) : fresh[table],
            (row) => isBareHeader(table, row) || wasLost(table, row),
          )
          if (difference !== undefined) return fail(`${process.name}: table ${table} ${difference}`)
        }
      }
    },
  }
}

/** Returns the rows of `own` whose keys are also in `fresh`. */
function commonRows(own: readonly string[], fresh: readonly string[]): readonly string[] {
  const keys = new Set(fresh.map(keyOf))
  return own.filter((row) => keys.has(keyOf(row)))
}

function startOf(kv: KeyValue): number {
  return withView(openStore(kv, { compress: noCompression }), (storeView) => storeView.first().number)
}

function keyOf(row: string): string {
  return row.slice(0, row.indexOf(' '))
}

function firstDifference(
  own: readonly string[],
  fresh: readonly string[],
  isAllowed: (row: string) => boolean,
): string | undefined {
  const matches = (row = '', expected = ''): boolean =>
    row === expected || (keyOf(row) === keyOf(expected) && isAllowed(row))
  const i = Array.from({ length: Math.max(own.length, fresh.length) }).findIndex(
    (_, at) => !matches(own[at], fresh[at]),
  )
  if (i < 0) return undefined
  return `differs at row ${i} (${own.length} rows, expected ${fresh.length}): got ${own[i] ?? 'nothing'}, expected ${fresh[i] ?? 'nothing'}`
}

function rebuildFromFeed(
  records: readonly LogRecord[],
  identity: StoreIdentity,
  { genesis, trie, horizonBlocks }: { genesis: Genesis; trie: boolean; horizonBlocks: number },
): KeyValue {
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: noCompression, trie })
  const [firstRecord] = records
  assert(firstRecord !== undefined, 'the feed must not be empty')
  const { body } = decodeRecord(firstRecord.bytes)
  assert(body.kind === 'generation', 'the first feed record must be a generation record')
  const header = headerFromRlp(body.baseHeader)
  const { startBlock } = body
  store.initialise(identity, startBlock === undefined ? { ...genesis, header } : { ...startBlock, header })
  const machine = createFeedMachine()
  machine.step(0, decodeRecord(firstRecord.bytes))
  const initialHeads = machine.heads()
  assert(initialHeads !== undefined, 'the generation record must set the heads')
  store.commit((writer) => {
    writer.setFinality({
      safe: initialHeads.safe,
      finalized: initialHeads.finalized,
      verified: initialHeads.head,
    })
    writer.setMachine(
      1,
      encodeFeedProgress({
        decidedAt: 0,
        lastDigest: keccak256(firstRecord.bytes),
        machine: machine.encode(),
      }),
    )
  })
  // This clock advances an hour on every read, so the applier never delays a head.
  let nowMs = 0
  const clock = {
    nowMs: () => (nowMs += 3_600_000),
    wallMs: () => 0,
    after: () => ({ cancel: () => {} }),
    sleep: () => Promise.resolve(),
  }
  for (;;) {
    const status = readStartingPoint(store)
    const applier = new Applier(
      { horizon: { kind: 'blocks', blocks: horizonBlocks }, verify: 'digest' },
      {
        store,
        sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
        compress: noCompression,
        clock,
        log: silent,
        metrics: createApplierMetrics(noopMeter),
        moved: () => {},
      },
      status,
    )
    applier.apply(records.slice(status.position))
    applier.flush()
    if (applier.wasReset()) continue // the feed continues after a gap
    while (applier.compact()) continue
    return kv
  }
}
