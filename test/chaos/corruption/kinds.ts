/** The kinds of file of docs/internals/files.md, each written and read by the code that does so in production. */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { openDataDir } from '#cluster/control/server/disk/data-dir.ts'
import { defaultSettings } from '#cluster/control/server/settings.ts'
import { entryData, Store } from '#cluster/control/server/store/store.ts'
import { loadOrCreateNodeKey } from '#ethereum/devp2p/rlpx/node-key.ts'
import { openHardState } from '#gateway/group/hard-state.ts'
import { genesisHashOf } from '#cluster/gossip/tasks/genesis.ts'
import { silent } from '#base/io/logger.ts'
import { collectBody } from '#base/io/net/http.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { sha256 } from '#base/io/node/checksum/sha256.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { lockFile } from '#base/io/node/disk/directory-lock.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { readCheckedFile } from '#base/io/node/disk/small-file.ts'
import { openSegmentedLog } from '#base/io/record-log/segmented-log.ts'
import { type KeyValue, reading, type Row, type Table, TABLES } from '#base/io/storage/key-value.ts'
import { compareBytes, toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import {
  type Checkpoint,
  CHECKPOINT_FILE,
  decodeCheckpoint,
  encodeCheckpoint,
} from '#master/publish/checkpoint.ts'
import { acceptedName, saveAccepted } from '#service/cluster-file/accepted.ts'
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { resolveId } from '#service/runtime/datadir/member-id.ts'
import { openSpools } from '#service/runtime/datadir/spools.ts'
import { openControlCache } from '#service/control/open.ts'
import { openMemberCache } from '#service/gossip/member-cache.ts'
import { downloadGenesis } from '#service/gossip/replica.ts'
import { holdReplica, readHold } from '#service/snapshot/hold.ts'
import { chunksOf, framesOf, putSegment } from '#cluster/snapshot/repository/history.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { openDirectoryFiles, openDirectoryStorage } from '#cluster/snapshot/storage/directory.ts'
import { openLookups } from '#store/chunks/lookup.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import '#test/support/wasm.ts'
import * as v from 'valibot'
import { dataFile, readAt, readLastCommit, withFile } from '#store/lmdb/data-file.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { loseUnsyncedCommits } from '#store/testing/power-cut.ts'
import { DurableHead } from '#gateway/head/durable-head.ts'
import type { GroupHead } from '#gateway/head/leases/messages.ts'

export interface Fixture {
  /** If the files may be the only copy, every error must name the damage with this code. */
  readonly code?: string
  /** Names an earlier copy of the file. If it is set, the fault is a lost write. */
  readonly earlier?: string
  /** Writes the files into an empty directory. */
  create(dir: string): unknown
  /** Opens the files, and returns the reads. One that reports a file as unusable must throw. */
  open(dir: string, scope: Scope): Promise<(() => unknown)[]> | (() => unknown)[]
}

const depsOf = (dir: string) => ({
  disk: createDisk(dir),
  checksum,
  clock: createClock(),
  random: createPrng(1),
  log: silent,
})
const range = (length: number): number[] => Array.from({ length }, (_, i) => i)
const keyOf = (i: number): Uint8Array => new Uint8Array(hash('sha256', String(i), 'buffer'))
const bytesOf = (i: number, length: number): Uint8Array => new Uint8Array(Buffer.alloc(length, keyOf(-i)))
const textOf = (row: Row | undefined) => row && Buffer.concat([row.key, row.value]).toString('hex')
/** Keeps what a process would hold in memory. */
const remember = (dir: string, value: unknown): void =>
  writeFileSync(join(dir, 'memory'), JSON.stringify(value))
const recall = (dir: string) => JSON.parse(readFileSync(join(dir, 'memory'), 'utf8'))

const openFeed = (dir: string) => openSegmentedLog({ segmentBytesMax: 16_000 }, depsOf(dir))
const feed: Fixture = {
  code: 'feed/damaged',
  async create(dir) {
    const log = await openFeed(dir)
    // Each page of a segment ends with a record, so that a truncation often leaves only whole records.
    for (const i of range(22)) await log.append([bytesOf(i, 2_048 - 28 - (i % 8 === 0 ? 64 : 0))])
    await log.close()
  },
  async open(dir, scope) {
    const log = await openFeed(dir)
    scope.defer(() => log.close())
    const reads = range(24).flatMap((from) =>
      [1, 9_000].map((maxBytes) => () => log.read(from, { maxBytes })),
    )
    return [() => [log.identity(), log.bounds()], ...reads]
  },
}

const openMember = (dir: string) =>
  openDataDir(
    {
      ...defaultSettings,
      id: 1,
      initialMembers: [{ id: 1, address: 'a:1' }],
      listen: 'a:1',
      secret: undefined,
      segmentBytesMax: 6_000,
      chunkBytes: 2_000,
    },
    depsOf(dir),
  )
const control: Fixture = {
  code: 'control/damaged',
  async create(dir) {
    const { journal, snapshots } = (await openMember(dir)).dataDir
    const store = new Store(snapshots.manifest)
    for (let index = 2; index < 20; index++) {
      const puts = [{ key: `k${index}`, value: toHex(bytesOf(index, 400)) }]
      const data = entryData({ bytesMax: 1e9, leasesMax: 1, sessionsMax: 1, firstId: 0 }, [
        JSON.stringify({ kind: 'run', commands: [{ kind: 'write', puts }] }),
      ])
      await journal.write({
        hardState: { term: index, vote: 1, commit: index - 1 },
        entries: [{ index, term: index, data }],
      })
      store.apply(data)
      if (index === 10 || index === 12)
        await snapshots.create(store, { ...snapshots.manifest.mark, index, term: index })
    }
    await journal.log.close()
  },
  async open(dir, scope) {
    const { dataDir, stored } = await openMember(dir)
    scope.defer(() => dataDir.journal.log.close())
    const store = new Store(dataDir.snapshots.manifest)
    return [
      () => [stored, dataDir.identity],
      () => dataDir.snapshots.restore(store).then(() => store.list('', 100)),
      () => dataDir.verify(async () => {}),
    ]
  },
}

const gateway: Fixture = {
  create: async (dir) =>
    (await openHardState('store', depsOf(dir))).save?.({ term: 1_234_567, peers: [], withdrawn: 'g1/a.1' }),
  async open(dir) {
    const { restored, incarnation } = await openHardState('store', depsOf(dir))
    // A gateway may forget the rest if it continues no earlier incarnation, but never a withdrawal.
    return [
      () => restored.withdrawn,
      () => (incarnation.endsWith('.1') ? assert.fail() : [restored, incarnation]),
    ]
  },
}

const servedHead: Fixture = {
  async create(dir) {
    await using scope = openScope('create')
    const durable = await DurableHead.open({ ...depsOf(dir), scope })
    durable.save({ feed: 'a/1', head: { number: 1_234_567 } } as GroupHead, () => {})
  },
  async open(dir, scope) {
    const durable = await DurableHead.open({ ...depsOf(dir), scope })
    return [() => durable.restored('a/1') ?? assert.fail()]
  },
}

const controlCache = (controlCachePath: string) =>
  openControlCache(
    { name: 'options', shape: v.any() },
    { control: 'a:1', controlTimeoutMs: 1, controlCachePath },
    silent,
  )
const smallFiles: Fixture = {
  async create(dir) {
    await using scope = openScope('create')
    const text = toHex(bytesOf(1, 100))
    openMemberCache(dir, { log: silent, scope }).update({ cluster: text, peers: ['10.0.0.1:8600'] })
    controlCache(dir).write({ text })
    saveAccepted({ path: '/cluster.yaml', text } as ClusterFile, { CACHE_DIRECTORY: dir }, silent)
    loadOrCreateNodeKey(join(dir, 'node.key'), silent)
    await createDisk(dir).replace(CHECKPOINT_FILE, encodeCheckpoint({ digest: text } as Checkpoint))
    await resolveId('replica', { id: undefined, dataPath: dir })
  },
  open: (dir, scope) => [
    () => {
      const { previous } = openMemberCache(dir, { log: silent, scope })
      assert.notDeepEqual(previous, {})
      return previous
    },
    () => controlCache(dir).read() ?? assert.fail(),
    () => readCheckedFile(join(dir, `${acceptedName('/cluster.yaml')}.checked`), silent) ?? assert.fail(),
    () => decodeCheckpoint(readFileSync(join(dir, CHECKPOINT_FILE))) ?? assert.fail(),
    () =>
      unlessReplaced(join(dir, 'node.key.checked'), () => loadOrCreateNodeKey(join(dir, 'node.key'), silent)),
    () => unlessReplaced(join(dir, 'id'), () => resolveId('replica', { id: undefined, dataPath: dir })),
  ],
}

async function unlessReplaced(path: string, load: () => unknown): Promise<unknown> {
  const before = readFileSync(path)
  const value = await load()
  assert.ok(before.equals(readFileSync(path)))
  return value
}

const hold: Fixture = {
  async create(dir) {
    await using scope = openScope('create')
    await holdReplica(dir, scope)(1_234_567)
    cpSync(join(dir, 'snapshot.hold'), join(dir, 'kept.hold'))
  },
  open: (dir) => [async () => (await readHold(join(dir, 'kept.hold'))) ?? assert.fail()],
}

const GENESIS = JSON.stringify({ extraData: toHex(bytesOf(1, 5_000)) })
/** Fetching the genesis again fails here, since there are no other members. */
const genesis: Fixture = {
  create: (dir) => writeFileSync(join(dir, 'fetched-genesis.json'), GENESIS),
  open: (dataPath) => [
    async () =>
      readFileSync(
        await downloadGenesis({ dataPath, hash: genesisHashOf(GENESIS) }, {} as never, {} as never),
      ),
  ],
}

const staleLock: Fixture = {
  create(dir) {
    const path = join(dir, 'writer.lock')
    const release = lockFile(path)
    const holder = JSON.parse(readFileSync(path, 'utf8'))
    release()
    writeFileSync(path, JSON.stringify({ ...holder, boot: 'an earlier one', started: '99' }))
  },
  open: (dir) => [() => lockFile(join(dir, 'writer.lock'))()],
}

const spoolsOf = (dataPath: string) => openSpools({ dataPath, responseBytesMax: 1e6, freeDiskBytesMin: 0 })
const spool: Fixture = {
  create(dir) {
    const spools = spoolsOf(dir)
    const handle = spools.create()
    for (const i of range(5)) spools.append(handle, bytesOf(i, 15_000))
    spools.truncate(handle, 70_000)
    spools.append(handle, bytesOf(5, 15_000))
    remember(dir, handle)
  },
  open: (dir) => [
    ...range(17).map((i) => () => spoolsOf(dir).readAt(recall(dir), i * 5_000, 5_000)),
    () => spoolsOf(dir).readAll(recall(dir)),
    () => collectBody({ body: spoolsOf(dir).read(recall(dir)) }),
  ],
}

const repositoryOf = (dir: string) =>
  new Repository([openDirectoryStorage(dir)], { sha256, checksum, chunkBytesMax: 20_000 })
async function* sorted(rows: Row[]): AsyncGenerator<Row[]> {
  yield rows.sort((a, b) => compareBytes(a.key, b.key))
}
const snapshot: Fixture = {
  async create(dir) {
    const repository = repositoryOf(dir)
    const layers = [] as Manifest['layers'][number][]
    // The second layer changes some keys of the first, and deletes others.
    for (const step of [1, 4]) {
      const rows = range(400 / step).map((i) => ({
        key: keyOf(i * step),
        value: bytesOf(i, step > 1 && i % 2 ? 0 : 60),
      }))
      layers.push(await repository.writeRun(sorted(rows), 'filters'))
    }
    remember(dir, await repository.publish({ layers } as unknown as Manifest))
  },
  open(dir, scope) {
    const files = openDirectoryFiles(dir, 'for a while')
    const repository = repositoryOf(dir)
    const { id } = recall(dir)
    scope.defer(() => files.close())
    const lookups = openLookups({ locations: [files], checksum, onMissing() {} })
    return [
      ...range(500).map((i) => () => toHex(lookups(id)(keyOf(i)) ?? assert.fail())),
      ...range(20).map((i) => () => (lookups(id).range(keyOf(i), 2) ?? assert.fail()).rows.map(textOf)),
      async () => {
        const { layers } = await repository.manifest(id)
        const all = [] as Row[]
        for await (const rows of repository.state(layers)) all.push(...rows)
        return all.map(textOf)
      },
    ]
  },
}

const history: Fixture = {
  async create(dir) {
    const rows = range(30).map((i) => ({ key: Uint8Array.of(0, 0, 0, i), value: bytesOf(i, 1_000) }))
    const run = await repositoryOf(dir).writeRun(sorted(rows), 'none')
    remember(dir, await putSegment(run, { number: 29 } as Manifest['block'], repositoryOf(dir)))
  },
  open: (dir) => [
    async () =>
      Promise.all(
        (await chunksOf(recall(dir), repositoryOf(dir))).map((chunk) => framesOf(chunk, repositoryOf(dir))),
      ),
  ],
}

const openStore = (path: string) =>
  openLmdb({ path, mode: 'writer', durable: false, access: 'random', mapBytes: 16 << 20 })

/** Each round changes or removes some rows of every table. A few values need a page of their own. */
function writeRound(kv: KeyValue, round: number): void {
  kv.write((tx) => {
    for (const [t, table] of TABLES.entries())
      for (let i = 0; i < 40; i += 1 + round * 6)
        if (round > 0 && i % 2 === 1) tx.remove(table, keyOf(i))
        else tx.put(table, keyOf(i), bytesOf(i + 100 * t + 10_000 * round, i % 20 === 2 ? 2_900 : 250))
  })
}

/** @param end after a power cut, a store has commits beyond its checkpoint */
const store = (end: 'closed' | 'power cut'): Fixture => ({
  async create(dir) {
    const kv = openStore(dir)
    const image = () =>
      withFile(dataFile(dir), 'r', (file) => readAt(file, 0, readLastCommit(dir, file).usedBytes))
    for (const round of [0, 1]) writeRound(kv, round)
    kv.sync()
    writeRound(kv, 2)
    const unsynced = image()
    await kv.close()
    const kept = end === 'closed' ? image() : unsynced
    writeFileSync(dataFile(dir), kept)
    loseUnsyncedCommits(dir)
  },
  open(dir, scope) {
    const kv = openStore(dir)
    scope.defer(() => kv.close())
    const scan = (table: Table) =>
      reading(kv, (tx) => {
        const rows = []
        for (let row = tx.seek(table, Uint8Array.of(0)); row; row = tx.next(table)) rows.push(textOf(row))
        return rows
      })
    const lookups = (table: Table, key: Uint8Array) => [
      () => reading(kv, (tx) => textOf({ key, value: tx.get(table, key) ?? new Uint8Array() })),
      () => reading(kv, (tx) => [textOf(tx.seek(table, key)), textOf(tx.seekBefore(table, key))]),
    ]
    const keys = range(48).map(keyOf)
    return [
      ...TABLES.flatMap((table) => [() => scan(table), ...keys.flatMap((key) => lookups(table, key))]),
      // A write must not give a damaged page a new checksum, or reuse a page that is not free.
      () => [writeRound(kv, 3), kv.sync(), writeRound(kv, 4), TABLES.map(scan)],
    ]
  },
})
const closedStore = store('closed')
const cutStore = store('power cut')

/** Its last commits reuse the pages of earlier ones. */
const rewrittenStore: Fixture = {
  earlier: 'earlier.mdb',
  open: closedStore.open,
  async create(dir) {
    for (const round of range(6)) {
      if (round === 5) cpSync(dataFile(dir), join(dir, 'earlier.mdb'))
      const kv = openLmdb({ path: dir, mode: 'writer', durable: true, mapBytes: 16 << 20 })
      writeRound(kv, round % 2)
      await kv.close()
    }
  },
}

/** Seeds take these in turn. Damage to a `dispensable` file, while nothing has it open, must not even cause an error. */
export const KINDS: readonly (readonly [
  name: string,
  fixture: Fixture,
  files: string,
  is?: 'dispensable',
])[] = [
  ['finished feed segment', feed, 'segment-*0[08].log'],
  ['last feed segment', feed, 'segment-*16.log'],
  ['synced end of a log', feed, 'synced-end', 'dispensable'],
  ['control journal', control, 'segment-*'],
  ['control snapshot', control, 'snapshot-*'],
  ['control metadata', control, '{member,manifest}'],
  ['gateway hard state', gateway, '{hard-state,withdrawal}'],
  ['served head', servedHead, 'served-head.1'],
  ['feed checkpoint', smallFiles, CHECKPOINT_FILE],
  ['cache', smallFiles, '{gossip-cache,control-*,CLUSTER_FILE_*}'],
  ['identity', smallFiles, '{id,node.key.checked}'],
  ['stale lock', staleLock, 'writer.lock', 'dispensable'],
  ['spool', spool, 'spool/*'],
  ['snapshot chunk', snapshot, 'chunks/*'],
  ['snapshot manifest', snapshot, 'manifests/*'],
  ['snapshot history', history, 'chunks/*'],
  ['snapshot hold', hold, 'kept.hold'],
  ['fetched genesis', genesis, 'fetched-genesis.json'],
  ['LMDB lock', closedStore, 'lock.mdb'],
  // Stores hold nearly all data, so they get more turns.
  ...range(4).map(() => ['LMDB store', closedStore, 'data.mdb'] as const),
  ...range(3).map(() => ['LMDB store with a checkpoint', cutStore, 'data.mdb'] as const),
  ...range(4).map(() => ['LMDB store with a lost write', rewrittenStore, 'data.mdb'] as const),
]
