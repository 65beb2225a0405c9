/** Samples of the stores: the rows of each table and fixed key, and an LMDB file that holds rows. */
import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { ACCOUNT_BYTES, Lookup } from '#ethereum/chain/state-view.ts'
import { readLeaf } from '#ethereum/chain/trie/testing/read-proof.ts'
import {
  type KeyValue,
  reading,
  type ReadTx,
  type Table,
  TABLES,
  type WriteTx,
} from '#base/io/storage/key-value.ts'
import { bigintFrom, fromHex, fromUtf8, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import { readFeedCheckpoints, writeFeedState } from '#replica/sync/commit/feed-checkpoints.ts'
import { SideChainStore } from '#replica/sync/side-chain/side-chain-store.ts'
import { openBaseStore } from '#store/base-state/base.ts'
import { keyOf } from '#store/base-state/entries.ts'
import { decodeJoinPoint, encodeJoinPoint } from '#store/base-state/join-point.ts'
import { putSealed, readSealedChain } from '#store/sealed/sealed-marker.ts'
import type { Chain } from '#store/sealed/segment.ts'
import { readRepairMarker, updateRepairMarker } from '#store/base-state/repair-marker.ts'
import { readSyncMarker } from '#store/base-state/sync-marker.ts'
import { addCodes, hasCode, readSyncedValue } from '#store/base-state/synced-state.ts'
import { putRootCheckMarker, readRootCheckMarker } from '#store/base-state/root-check-marker.ts'
import { putVerifiedMarker, readVerifiedMarker } from '#store/base-state/verified.ts'
import { putBaseMarker, readBaseMarker } from '#store/chunks/base-marker.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { epochsOf, LogSearch } from '#store/log-index/log-search.ts'
import * as meta from '#store/meta.ts'
import { openStore } from '#store/open-store.ts'
import { putPlan, readPlan } from '#store/progress/commit-plan.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'
import { removedFrame, retainRemoved } from '#store/progress/removed-blocks.ts'
import { readRetained, retainBlocks } from '#store/retained-blocks.ts'
import { withView, type Store } from '#store/store.ts'
import { baseView } from '#store/testing/base-view.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { entriesOf, fillSyncedState } from '#store/testing/trie-bases.ts'
import {
  ADDRESSES,
  after,
  difference,
  FIRST,
  genesisWorld,
  rootOf,
  SLOTS,
  worldBuilder,
} from '#store/testing/trie-world.ts'
import { putTrie, readTrie } from '#store/trie/trie-status.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import {
  assertSame,
  blockOf,
  bytesOf,
  constantOf,
  each,
  files,
  type Format,
  hashOf,
  HEAD,
  membersOf,
  messages,
  partOf,
  type Sample,
} from './sample.ts'

/** Creates a sample of the rows that `write` leaves in an empty store. */
function rows(name: string, write: (kv: KeyValue) => unknown, check: (kv: KeyValue) => unknown): Sample {
  return {
    name,
    write() {
      const kv = memoryKeyValue()
      const lines = [] as string[]
      write(kv)
      reading(kv, (tx) => {
        for (const table of TABLES)
          for (let row = tx.seek(table, Uint8Array.of(0)); row; row = tx.next(table))
            lines.push(`${table} ${toHex(row.key)} ${toHex(row.value)}`)
      })
      return { rows: utf8(lines.join('\n')) }
    },
    check(parts) {
      const kv = memoryKeyValue()
      kv.write((tx) => {
        for (const line of fromUtf8(partOf(parts, 'rows')).split('\n')) {
          const [table, key, value] = line.split(' ') as [Table, Hex, Hex]
          tx.put(table, fromHex(key), fromHex(value))
        }
      })
      return check(kv)
    },
  }
}

/** Creates a sample of each value of a marker. */
function markers<T>(
  group: string,
  { put, read }: { put(tx: WriteTx, value: T): void; read(tx: ReadTx): unknown },
  values: Readonly<Record<string, NoInfer<T>>>,
): Sample[] {
  return Object.entries(values).map(([key, value]) =>
    rows(
      `${group}.${key}`,
      (kv) => kv.write((tx) => put(tx, value)),
      (kv) => assertSame(reading(kv, read), value),
    ),
  )
}

const CODE = bytesOf(1, 40)
const LOG = { address: bytesOf(2, 20), topics: [bytesOf(3, 32)], data: bytesOf(4) }
/** Enough for the oldest history to move to wider segments. */
const BLOCKS = 264
const isBusy = (i: number): boolean => i <= 9 || i > BLOCKS - 5

/** Builds a chain whose first and last blocks each change an account, or delete it with its storage. */
function sampleChain() {
  const builder = worldBuilder()
  const worlds = [genesisWorld]
  const frames = [] as Frame[]
  for (let i = 1; i <= BLOCKS + 1; i++) {
    const before = worlds[i - 1] ?? assert.fail()
    const world = isBusy(i)
      ? after(before, [
          {
            who: i % 9,
            balance: i % 4,
            slots: [
              [0, i % 3],
              [i % 20, 1],
            ],
          },
        ])
      : before
    const contents = (i === 1 || i === BLOCKS) && { logs: [[LOG], []] }
    worlds.push(world)
    frames.push(builder.next({ ...difference(before, world), stateRoot: rootOf(world), ...contents }))
  }
  return { builder, worlds, frames }
}
const open = (kv: KeyValue): Store =>
  openStore(kv, {
    compress: stored,
    trie: true,
    policy: { runBlocks: 2, blocksMax: 4, changesMax: 99, stepChanges: 99 },
  })

/** A store with history, diff layers, a trie and a log index. Undoing blocks verifies the change sets. */
const chain = rows(
  'chain',
  (kv) => {
    const store = open(kv)
    const { builder, frames } = sampleChain()
    store.initialise(builder.identity, { ...builder.genesis, codes: [{ hash: keccak256(CODE), code: CODE }] })
    for (const frame of frames.slice(0, BLOCKS))
      store.commit((writer) => {
        writer.apply(frame)
        const finalized = refOf(frame.block.header)
        if (finalized.number <= FIRST + BLOCKS - 5)
          writer.setFinality({ safe: finalized, finalized, verified: finalized })
        writer.index(99)
        writer.joinPostings(99)
        writer.widenHistory(99)
      })
  },
  (kv) => {
    const store = open(kv)
    const { builder, worlds, frames } = sampleChain()
    assertSame(store.identity(), builder.identity)
    assertState(store, BLOCKS)
    withView(store, (view) => {
      assertSame([view.indexed, view.stateAt(FIRST + BLOCKS).code(keccak256(CODE))], [FIRST + BLOCKS, CODE])
      for (const { block, receipts } of frames.slice(0, BLOCKS)) {
        const { number, hash } = block.header
        assertSame([view.numberOf(hash), view.blockFrame(number)], [number, { block, receipts }])
        for (const [index, one] of block.transactions.entries())
          assertSame(view.transaction(one.hash), { number, index })
      }
      const search = new LogSearch({ addresses: [LOG.address], topics: [LOG.topics] })
      const found = [] as number[]
      for (const [from, to] of epochsOf(FIRST, view.indexed))
        view.indexedLogs(search, { from, to }, (number) => found.push(number) > 0)
      assertSame(found, [FIRST + 1, FIRST + BLOCKS])
    })
    store.commit((writer) => writer.apply(frames[BLOCKS] as Frame))
    assertState(store, BLOCKS + 1)
    for (const frame of frames.slice(-6).toReversed())
      store.commit((writer) => assertSame(writer.undo().deltaHash, frame.deltaHash))
    assertState(store, BLOCKS - 5)

    /** Compares the state and its proofs at every busy block up to the head. */
    function assertState(from: Store, blocks: number): void {
      for (const [i, world] of [...worlds.entries()].filter(([at]) => at <= blocks && isBusy(at + 1)))
        withView(from, (view) => {
          const state = view.stateAt(FIRST + i)
          const out = new Uint8Array(ACCOUNT_BYTES)
          const proofs = view.proofsAt(FIRST + i) ?? assert.fail(`block ${FIRST + i} has no proofs`)
          for (const [who, address] of ADDRESSES.slice(0, 9).entries()) {
            const expected = world.get(who)
            const balance =
              state.account(address, out) === Lookup.found ? bigintFrom(out.subarray(8, 40)) : undefined
            const slots = SLOTS.flatMap((key, slot) =>
              state.slot(address, key, out) === Lookup.found ? [[slot, bigintFrom(out.subarray(0, 32))]] : [],
            )
            assert.deepEqual(
              [balance, new Map(slots as [number, bigint][])],
              [expected?.balance, new Map(expected?.slots)],
            )
            assert.equal(
              readLeaf(rootOf(world), keccak256(address), proofs.account(address)) !== undefined,
              expected !== undefined,
            )
            for (const slot of expected?.slots.keys() ?? []) {
              const key = SLOTS[slot] as Uint8Array
              assert.ok(readLeaf(proofs.storageRoot(address), keccak256(key), proofs.slot(address, key)))
            }
          }
        })
    }
  },
)

const PLAN = {
  undo: [blockOf(2)],
  apply: [blockOf(3)],
  dropped: [hashOf(4)],
  voidFrom: 5,
  decidedAt: 6,
  from: { ...HEAD, verified: blockOf(7) },
}
const FORKS = [{ key: 'osakaTime', at: 1, by: 'm1', blob: { target: 2, max: 3, baseFeeUpdateFraction: 4n } }]
const PROGRESS = { position: 5_000, decidedAt: 2, lastRecord: bytesOf(3) }
const { identity, genesis } = createChainBuilder({ number: 5 })

/** What a replica keeps beside the chain: its place on the feed, a reorg in progress, and removed blocks. */
const progress = rows(
  'progress',
  (kv) => {
    const store = openStore(kv, { compress: stored })
    store.initialise(identity, genesis)
    store.commit((writer) => {
      writeFeedState(writer, { encode: () => utf8('{}'), canonical: () => [blockOf(1)] } as never, PROGRESS)
      writer.setForks(FORKS)
      putPlan(writer, PLAN)
      retainRemoved(writer, { ...blockOf(8), timestamp: 9 }, bytesOf(10))
    })
    kv.write((tx) => retainBlocks(tx, meta.readStatus(tx), 0))
  },
  (kv) => {
    const store = openStore(kv, { compress: stored })
    const lastDigest = keccak256(PROGRESS.lastRecord)
    assertSame([store.forks(), reading(kv, readRetained)], [FORKS, [{ from: 5, to: 5, indexed: 5 }]])
    withView(store, (view) => {
      assertSame([view.position, readPlan(view), removedFrame(view, hashOf(8))], [5_000, PLAN, bytesOf(10)])
      assertSame(decodeFeedProgress(view.machine() ?? assert.fail()), {
        decidedAt: 2,
        lastDigest,
        machine: utf8('{}'),
      })
      assertSame(readFeedCheckpoints(view), [
        { position: 4_999, digest: toHex(lastDigest), decidedAt: 2, machine: '{}', canonical: [blockOf(1)] },
      ])
    })
  },
)

const sideChain = rows(
  'sideChain',
  (kv) => {
    const store = openStore(kv, { compress: stored })
    const side = new SideChainStore({ side: () => undefined }, [], new Map())
    store.initialise(identity, genesis)
    side.putFrame(hashOf(1), bytesOf(2))
    side.reject(hashOf(3), 'wrong root')
    side.keepPart('m1', 0, bytesOf(4))
    store.commit((writer) => side.write(writer, new Set()))
  },
  (kv) =>
    withView(openStore(kv, { compress: stored }), (view) => {
      const side = new SideChainStore(view, [hashOf(3)], new Map([['m1', 1]]))
      assertSame(
        [side.frame(hashOf(1), view), side.rejectionReason(hashOf(3)), side.takeParts('m1')],
        [bytesOf(2), 'wrong root', bytesOf(4)],
      )
    }),
)

const EMPTY_LIST = Uint8Array.of(0xc0)
const accessList = rows(
  'accessList',
  (kv) => {
    const store = openStore(kv, { compress: stored })
    const builder = createChainBuilder()
    store.initialise(builder.identity, builder.genesis)
    store.commit((writer) => writer.apply(builder.next({ accessList: EMPTY_LIST })))
  },
  (kv) => withView(openStore(kv, { compress: stored }), (view) => assertSame(view.accessList(1), EMPTY_LIST)),
)

/** A store that starts without state remembers whose storage a block has cleared, to mask that of its base. */
const cleared = rows(
  'cleared',
  (kv) => {
    const store = openStore(kv, { compress: stored })
    store.initialise(identity, { header: genesis.header, hashesBelow: new Uint8Array() })
    const changes = { accounts: [{ address: LOG.address, after: undefined }], cleared: [LOG.address] }
    const before = {
      exists: Uint8Array.of(1),
      nonces: bytesOf(1, 8),
      balances: bytesOf(2, 32),
      codeHashes: bytesOf(3, 32),
      slotValues: new Uint8Array(),
    }
    store.commit((writer) => writer.apply({ ...createChainBuilder({ number: 5 }).next(changes), before }))
    store.flushDiffLayers()
  },
  (kv) =>
    withView(openStore(kv, { compress: stored }), (view) =>
      assertSame([view.hasPartialState, view.isCleared(keccak256(LOG.address))], [true, true]),
    ),
)

const STATUS: meta.Status = {
  sequence: 1, position: 2, historyFrom: 3, chainFrom: 4, olderBlocks: -5, hasPrunedBlocks: true, indexed: 6, catchingUpTo: 7,
  widening: { moving: 1, keyed: 8, from: [18, 19, 20] }, heads: { head: HEAD.head, safe: HEAD.safe, finalized: HEAD.finalized, verified: blockOf(9) },
  diffLayers: { blocks: 10, changes: 11, merge: { to: 12, next: bytesOf(13) }, undone: 14 }, tracksTrie: true, repairedAt: 15, lastClearedAt: 16, healingTo: 17,
} // biome-ignore format: fields
const start = { header: genesis.header, hashesBelow: bytesOf(1, 32) }
const fullIdentity = {
  ...identity,
  holds: 'state',
  traceFormat: 'geth',
  networkId: '2',
  chainConfig: '{}',
} as const

const MARKERS = [
  ...markers(
    'status',
    { put: meta.putStatus, read: meta.readStatus },
    { full: STATUS, sealed: { ...STATUS, windowFrom: 1, sealed: { from: 2, to: 21, version: 22 } } },
  ),
  ...markers<Chain>(
    'sealed',
    { put: (tx, chain) => putSealed(tx, { ...STATUS }, { chain, from: 0 }), read: readSealedChain },
    { none: [] },
  ),
  ...markers('identity', { put: meta.putIdentity, read: meta.readIdentity }, { full: fullIdentity }),
  ...markers('restart', { put: meta.putRestart, read: meta.readRestart }, { full: start }),
  ...markers<Uint8Array>(
    'initialising',
    { put: meta.markInitialising, read: (tx) => tx.get('meta', meta.INITIALISING_KEY)?.slice() },
    { set: Uint8Array.of(3) },
  ),
  ...markers(
    'base',
    { put: putBaseMarker, read: readBaseMarker },
    {
      full: { id: hashOf(1).slice(2), block: blockOf(2), sweptAt: 3, next: bytesOf(4) },
      verified: { id: hashOf(1).slice(2), block: blockOf(2), sweptAt: 3, next: bytesOf(4), isVerified: true },
    },
  ),
  ...markers(
    'verified',
    { put: putVerifiedMarker, read: readVerifiedMarker },
    { verified: { kind: 'verified', baseId: 'none' }, unverified: { kind: 'unverified' } },
  ),
  ...markers<ReturnType<typeof readRepairMarker>>(
    'repair',
    { put: (tx, marker) => updateRepairMarker(tx, { ...STATUS }, marker), read: readRepairMarker },
    {
      ...each('verdict', membersOf('store/base-state/repair-marker.ts', 'const VERDICTS = '), (verdict) => ({
        verdict,
        attempts: 1,
        copyNumberMin: 2,
      })),
      unchecked: { verdict: 'trusted', attempts: 1, copyNumberMin: 2, unchecked: { from: 3, to: 4 } },
    },
  ),
  ...markers(
    'rootCheck',
    { put: putRootCheckMarker, read: readRootCheckMarker },
    {
      full: {
        cause: 'weekly',
        pass: {
          block: blockOf(1),
          baseId: 'none',
          startedAtMs: 2,
          next: hashOf(3),
          builder: {
            trie: { open: [[0, 1, '0x80']], leaf: [hashOf(1), '0x01'] },
            storage: { open: [] },
            owner: [hashOf(2), '0x02'],
          },
        },
        passedAtMs: 4,
        accusableAtMs: 5,
        failure: { baseId: 'none', reason: 'wrong' },
      },
    },
  ),
  ...markers<Parameters<typeof putTrie>[2]>(
    'trie',
    { put: (tx, trie) => putTrie(tx, STATUS, trie), read: (tx) => readTrie(tx, STATUS) },
    {
      ...each('building', membersOf('store/trie/trie-status.ts', 'const STAGES = '), (stage) => ({
        kind: 'building',
        stage,
        range: { from: bytesOf(1), to: bytesOf(2) },
        next: bytesOf(3),
        leaves: 4,
      })),
      mismatch: { kind: 'mismatch', from: 1, orphan: bytesOf(2, 32) },
      verified: { kind: 'verified', from: 1 },
    },
  ),
]

const JOIN_POINTS = messages(
  'joinPoint',
  { encode: encodeJoinPoint, decode: decodeJoinPoint },
  {
    full: {
      identity: fullIdentity,
      ...start,
      joined: {
        position: 2,
        machine: bytesOf(3),
        finality: { safe: blockOf(5), finalized: blockOf(4) },
        side: [{ key: bytesOf(6), value: bytesOf(7) }],
        forks: bytesOf(8),
      },
    },
  },
)

/** The values fit into a page, and need a page of their own. */
const VALUES = [bytesOf(1), new Uint8Array(2_900).fill(2)]
const openFile = (path: string) => openLmdb({ path, mode: 'writer', durable: true, mapBytes: 16 << 20 })
/** Since the second name, each reference to a page has a tag. */
const lmdb = ['lmdb', 'lmdb-tagged'].map((name) =>
  files(name, {
    rows: ['LMDB stores'],
    isReproducible: false,
    async write(dir) {
      const kv = openFile(dir)
      kv.write((tx) =>
        TABLES.forEach((table) => VALUES.forEach((value, i) => tx.put(table, utf8(`${table}${i}`), value))),
      )
      await kv.close()
      rmSync(join(dir, 'lock.mdb'))
    },
    check(dir, scope) {
      const kv = openFile(dir)
      scope.defer(() => kv.close())
      const filled = reading(kv, (tx) =>
        TABLES.filter((table) => tx.get(table, utf8(`${table}0`)) !== undefined),
      )
      assert.ok(filled.length >= 20, 'a later release may add tables, but must find these')
      for (const table of filled)
        reading(kv, (tx) =>
          VALUES.forEach((value, i) => assertSame(tx.get(table, utf8(`${table}${i}`)), value)),
        )
    },
  }),
)

const synced = rows(
  'synced',
  (kv) => [fillSyncedState(kv, blockOf(1), entriesOf(genesisWorld)), addCodes(kv, [CODE])],
  (kv) =>
    reading(kv, (tx) => {
      const marker = readSyncMarker(tx) ?? assert.fail()
      assertSame([marker.since, marker.readAt, hasCode(tx, keccak256(CODE))], [blockOf(1), blockOf(1), true])
      for (const entry of entriesOf(genesisWorld))
        assertSame(readSyncedValue(tx, marker, keyOf(entry)), entry.value)
    }),
)

const ACCOUNT = bytesOf(5, ACCOUNT_BYTES)
const SLOT = { address: LOG.address, slot: bytesOf(6, 32), value: bytesOf(7, 32) }
const fetched = rows(
  'fetched',
  (kv) =>
    openBaseStore(kv).insert(hashOf(1), [
      { kind: 'account', address: SLOT.address, account: ACCOUNT },
      { kind: 'slot', ...SLOT },
      { kind: 'code', hash: keccak256(CODE), code: CODE },
    ]),
  (kv) => {
    const view = baseView(openBaseStore(kv).reader(hashOf(1)))
    const account = new Uint8Array(ACCOUNT_BYTES)
    const value = new Uint8Array(32)
    view.account(SLOT.address, account)
    view.slot(SLOT.address, SLOT.slot, value)
    assertSame([account, value, view.code(keccak256(CODE))], [ACCOUNT, SLOT.value, CODE])
  },
)

const fromReplica = rows(
  'fromReplica',
  (kv) => {
    const base = openBaseStore(kv)
    base.drop()
    base.insert(hashOf(1), [{ kind: 'slot', ...SLOT }], 'replica')
  },
  (kv) => {
    const base = openBaseStore(kv)
    assertSame([base.isEmpty(), base.reader(hashOf(1)).drops()], [true, 2])
  },
)

export const STORE_FORMATS: Format[] = [
  {
    name: 'store',
    version: meta.SCHEMA,
    samples: [chain, progress, sideChain, cleared, accessList, ...MARKERS, ...JOIN_POINTS, ...lmdb],
  },
  {
    name: 'syncedState',
    version: constantOf('store/base-state/sync-marker.ts', 'FORMAT'),
    samples: [synced],
  },
  {
    name: 'fetchedState',
    version: constantOf('store/base-state/base.ts', 'FORMAT'),
    samples: [fetched, fromReplica],
  },
]
