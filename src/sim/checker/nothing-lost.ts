/**
 * P5, nothing lost and nothing twice. Records promised to be on the feed are there and unchanged (the feed
 * watch also checks this during the run). An accepted transaction has reached a client. Every table of a
 * replica's store equals the same table of a store built from the feed in one go without faults.
 */
import type { Genesis } from '#chain/fork/genesis.ts'
import { headerFromRlp } from '#chain/header/header-rlp.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { assert } from '#lib/assert.ts'
import type { LogRecord } from '#io/record-log/record-log.ts'
import { silent } from '#io/logger.ts'
import { createFeedMachine } from '#feed/fork-choice/machine.ts'
import { Applier } from '#replica/sync/follow/applier.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { BOARD_BYTES, createBoard } from '#store/progress/shared-status.ts'
import { encodeFeedProgress } from '#store/progress/feed-progress.ts'
import { standingIn } from '#replica/sync/follow/starting-point.ts'
import { uncounted } from '#sim/world/meter.ts'
import { stored } from '#sim/storage/stored.ts'
import type { StoreIdentity } from '#store/identity.ts'
import { openStore } from '#store/open-store.ts'
import { comparable, type Dump, dumpTables } from '#store/testing/dump.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import type { Checker, CheckerParts } from './checker.ts'

export function createNothingLostChecker({ world, cluster }: CheckerParts, genesis: Genesis): Checker {
  const wrong = (what: string): void => world.violate('P5', what)
  /** A store that began without a state also keeps what it learned from undone blocks. */
  const isGrown = (table: string): boolean =>
    cluster.isAttached && (table === 'accounts' || table === 'storage')
  return {
    answered({ exchange, items }) {
      for (const [i, question] of exchange.questions.entries()) {
        const item = items[i]
        if (question.kind !== 'send' || item === undefined || 'error' in item) continue
        if (item.result !== question.transaction)
          wrong(`${exchange.user} sent ${question.transaction} and got the hash ${String(item.result)}`)
        if (!cluster.clients.some(({ client }) => client.took(question.transaction)))
          wrong(`${exchange.user} was told that ${question.transaction} was accepted, but no client has it`)
      }
    },
    ended() {
      const records = cluster.watch.records()
      const promised = cluster.watch.promisedNext()
      if (records.length < promised)
        return wrong(
          `position ${promised - 1} of the feed was promised, but the feed ends at ${records.length}`,
        )
      const [first] = cluster.replicas
      const identity = first && openStore(first.disk.kv, { compress: stored }).identity()
      if (identity === undefined) return wrong('a replica has no store')
      const anew = (trie: boolean): ReturnType<typeof comparable> | undefined =>
        cluster.replicas.some((replica) => replica.trie === trie)
          ? comparable(builtAnew(records, identity, { genesis, trie, horizonBlocks: cluster.horizonBlocks }))
          : undefined
      const [plain, proven] = [anew(false), anew(true)]
      for (const { process, disk, trie } of cluster.replicas) {
        const own = comparable(dumpTables(disk.kv))
        const fresh = (trie ? proven : plain) as typeof own
        for (const table of Object.keys(fresh) as (keyof typeof fresh)[]) {
          const difference = firstDifference(
            isGrown(table) ? shared(own[table], fresh[table]) : own[table],
            fresh[table],
          )
          if (difference !== undefined) return wrong(`${process.name}: table ${table} ${difference}`)
        }
      }
    },
  }
}

/** Rows of `own` whose keys are in `fresh` too. */
function shared(own: readonly string[], fresh: readonly string[]): readonly string[] {
  const keyOf = (row: string): string => row.slice(0, row.indexOf(' '))
  const keys = new Set(fresh.map(keyOf))
  return own.filter((row) => keys.has(keyOf(row)))
}

function firstDifference(own: readonly string[], fresh: readonly string[]): string | undefined {
  const i = Array.from({ length: Math.max(own.length, fresh.length) }).findIndex(
    (_, at) => own[at] !== fresh[at],
  )
  if (i < 0) return undefined
  return `differs at row ${i} of ${own.length} and ${fresh.length}: ${own[i] ?? 'nothing'} in place of ${fresh[i] ?? 'nothing'}`
}

function builtAnew(
  records: readonly LogRecord[],
  identity: StoreIdentity,
  { genesis, trie, horizonBlocks }: { genesis: Genesis; trie: boolean; horizonBlocks: number },
): Dump {
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored, trie })
  const [beginning] = records
  assert(beginning !== undefined, 'a feed has a beginning')
  const { body } = decodeRecord(beginning.bytes)
  assert(body.kind === 'generation', 'a feed begins with its generation')
  const header = headerFromRlp(body.baseHeader)
  const { living } = body
  store.initialise(identity, living === undefined ? { ...genesis, header } : { ...living, header })
  const machine = createFeedMachine()
  machine.step(0, decodeRecord(beginning.bytes))
  const born = machine.heads()
  assert(born !== undefined, 'a feed has heads from its generation on')
  store.commit((writer) => {
    writer.setMarks({ safe: born.safe, finalized: born.finalized, verified: born.head })
    writer.setMachine(
      1,
      encodeFeedProgress({ decidedAt: 0, lastDigest: keccak256(beginning.bytes), machine: machine.encode() }),
    )
  })
  // A clock that advances an hour at each reading, so that the applier holds no head back.
  let nowMs = 0
  const clock = {
    nowMs: () => (nowMs += 3_600_000),
    wallMs: () => 0,
    after: () => ({ cancel: () => {} }),
    sleep: () => Promise.resolve(),
  }
  for (;;) {
    const standing = standingIn(store)
    const applier = new Applier(
      { horizon: { kind: 'blocks', blocks: horizonBlocks }, verify: 'digest', prove: 'receipts' },
      {
        store,
        board: createBoard(new SharedArrayBuffer(BOARD_BYTES)),
        compress: stored,
        clock,
        log: silent,
        metrics: createApplierMetrics(uncounted),
        moved: () => {},
      },
      standing,
    )
    applier.take(records.slice(standing.position))
    applier.flush()
    if (applier.isOver()) continue // the feed goes on behind a gap
    while (applier.tidy()) continue
    return dumpTables(kv)
  }
}
