/**
 * Benchmark: restoring a new replica from a snapshot. It measures the time from an empty data directory to
 * the first correct response and to a complete restore, against a plain copy of the same files.
 *
 * The blocks have profile M1. The state is one account amid filler rows, which is enough because a restore
 * transfers chunks as bytes and never decodes their rows.
 */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Frame, refOf } from '#chain/block/frame.ts'
import { EMPTY_CODE_HASH } from '#chain/state-view.ts'
import { feedOpener } from '#cli/shared/feed.ts'
import { openLocalChunks } from '#cli/snapshot/support/locations.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { bigintTo, concatBytes, fromHex, toHex } from '#lib/bytes.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import { writeBlocks } from '#snapshot/create/blocks.ts'
import { encodeJoinPoint, type JoinPoint } from '#store/base-state/join-point.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { mergeLayers, type SortedRows } from '#store/chunks/sorted-rows.ts'
import { u32 } from '#store/codec/bytes.ts'
import { openStore } from '#store/open-store.ts'
import { encodeAccount } from '#store/rows/rows.ts'
import { inSnapshot } from '#store/store.ts'
import { freePort } from '#test/support/free-port.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { createBlocks } from './m1/blocks.ts'
import { CHAIN_ID, genesis } from './m1/preload.ts'
import { record, recordsOf } from './m1/replica.ts'
import { createWorld } from './m1/world.ts'

const OWNER = new Uint8Array(20).fill(7)
const FILLER_BYTES = 10_000
const POLLS_MAX = 20_000
const FORKS = 'homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul berlin london'

export const bench: Bench = {
  name: 'restore',
  summary:
    'restore of a new replica from a snapshot in a directory and on a peer vs. a plain copy of its files',
  // The snapshot contains `blocks` blocks, and `behind` more follow it. `keep` names a directory whose
  // snapshot later runs reuse.
  flags: ['megabytes', 'blocks', 'behind', 'keep'],
  async run({ quick, flags, log }) {
    await using stack = new AsyncDisposableStack()
    const dir = flags['keep'] ?? mkdtempSync(join(tmpdir(), 'drover-bench-'))
    if (flags['keep'] === undefined) stack.defer(() => rmSync(dir, { recursive: true }))
    mkdirSync(dir, { recursive: true })
    const folder = join(dir, 'snapshot')
    const host = new DroverProcess('feed', 'serve', '--datadir', join(dir, 'feed'), '--listen', feedIn(dir))
    await stack.adopt(host, (one) => one.stop()).start()
    const feed = await feedOpener(feedIn(dir), NO_SECURITY, { chainId: CHAIN_ID, mayCreate: false })()
    if (!existsSync(join(folder, 'manifests'))) {
      const grow = await initialiseFeed(feed)
      await grow(integerFlag(flags, 'blocks', quick ? 30 : 300))
      await writeSnapshot(dir, integerFlag(flags, 'megabytes', quick ? 200 : 10_000))
      await grow(integerFlag(flags, 'behind', 64))
      log('created the snapshot')
    }
    await appendHeartbeat(feed).then(() => feed.close())
    const rows: BenchRow[] = []
    // The replica that restores from the directory then serves as the peer of the second one.
    for (const [what, location] of Object.entries({
      folder,
      peer: `peer:unix:${join(dir, 'from-folder.link')}`,
    })) {
      const replica = stack.use(await replicaIn(dir, `from-${what}`, '--snapshots', location))
      rows.push(await restore(dir, { what, replica }, log))
      log(JSON.stringify(rows.at(-1)))
    }
    const startedMs = performance.now()
    execFileSync('sh', ['-c', 'cp -r --reflink=never snapshot plain && sync -f plain'], { cwd: dir })
    rows.push({ what: 'folder', server: 'cp and sync', 'chunks s': (performance.now() - startedMs) / 1_000 })
    rmSync(join(dir, 'plain'), { recursive: true })
    return { rows }
  },
}

const feedIn = (dir: string): string => `unix:${join(dir, 'feed.link')}`

async function restore(
  dir: string,
  { what, replica }: { readonly what: string; readonly replica: Awaited<ReturnType<typeof replicaIn>> },
  log: (line: string) => void,
): Promise<BenchRow> {
  const [{ block }] = (await openLocalChunks({ dataPath: dir }).list('manifests')).found as [Manifest]
  const { url, process, secondsUntil } = replica
  const isCorrectAt = (at: string): Promise<boolean> =>
    result(url, 'eth_getBalance', [toHex(OWNER), at]).then(
      (balance) => balance === '0x2a',
      () => false,
    )
  const [first, head, chunks, blocks] = await Promise.all([
    // The state of the snapshot's block is pruned once it leaves the state history window.
    secondsUntil(async () => (await isCorrectAt(block.hash)) || isCorrectAt('latest')).then((seconds) => {
      log(`${what}: first response after ${seconds.toFixed(1)} s`)
      return seconds
    }),
    secondsUntil(() => isCorrectAt('latest')),
    secondsUntil(async () => process.log.includes('downloaded all chunks')),
    secondsUntil(() => result(url, 'eth_getBlockTransactionCountByNumber', ['0x1'])),
  ])
  return {
    what,
    server: 'replica',
    'first response s': first,
    'at the head s': head,
    'chunks s': chunks,
    'everything s': Math.max(chunks, blocks),
  }
}

async function replicaIn(dir: string, id: string, ...more: readonly string[]) {
  const [port, data] = [await freePort(), join(dir, id)]
  const own = [
    '--id',
    id,
    '--datadir',
    data,
    '--port',
    `${port}`,
    '--listen',
    `unix:${data}.link`,
    '--feed',
    feedIn(dir),
  ]
  rmSync(data, { recursive: true, force: true })
  const [process, startedMs] = [
    new DroverProcess('replica', ...own, '--min-free-disk', '0', ...more),
    performance.now(),
  ]
  await process.start()
  return {
    process,
    data,
    url: `http://127.0.0.1:${port}`,
    async secondsUntil(condition: () => Promise<unknown>): Promise<number> {
      for (let i = 0; i < POLLS_MAX && process.isRunning; i++, await sleep(100))
        if (await condition().catch(() => false)) return (performance.now() - startedMs) / 1_000
      throw new Error(process.log)
    },
    [Symbol.asyncDispose]: () => process.kill('SIGKILL').then(() => rmSync(data, { recursive: true })),
  }
}

/** Writes the generation record of a new feed, and returns a function that appends blocks. */
async function initialiseFeed(feed: RecordLog): Promise<(blocks: number) => Promise<void>> {
  const { header } = genesis
  const forks = Object.fromEntries(FORKS.split(' ').map((fork) => [`${fork}Block`, 0]))
  const chainConfig = JSON.stringify({
    chainId: Number(CHAIN_ID),
    ...forks,
    terminalTotalDifficulty: 0,
    shanghaiTime: 0,
  })
  await feed.append([
    record({
      kind: 'generation',
      chainId: CHAIN_ID,
      genesisHash: header.hash,
      generation: 1,
      settings: { agree: 1 },
      base: refOf(header),
      baseHeader: header.rlp,
      baseStateRoot: toHex(header.stateRoot),
      startBlock: { chainConfig, hashesBelow: new Uint8Array(0) },
    }),
  ])
  const [next, compress, recent] = [createBlocks(createWorld(1_000_000), header), createZstd(), [] as Frame[]]
  return async (blocks) => {
    for (let i = 0; i < blocks; i++) {
      const frame = next()
      const { accounts, slots } = frame.delta
      const before = {
        ...accounts,
        balances: accounts.balances.map((byte) => byte >> 1),
        slotValues: new Uint8Array(slots.values.length),
      }
      await feed.append(
        recordsOf({ ...frame, before }, recent.push(frame) > 64 ? recent.shift() : undefined, compress),
      )
    }
  }
}

/** Appends a heartbeat, as real masters do. Without one, a restore reads all records in search of a gap. */
async function appendHeartbeat(feed: RecordLog): Promise<void> {
  const [client, { next }] = [{ id: 'bench', version: 'bench' }, await feed.bounds()]
  const head = refOf(genesis.header)
  await feed.append([
    record({ kind: 'heartbeat', phase: 'syncing', head, client, startBlockNumber: 0, readTo: next }),
  ])
}

async function writeSnapshot(dir: string, megabytes: number): Promise<void> {
  await using replica = await replicaIn(dir, 'replica')
  await replica.secondsUntil(async () => (await fetch(`${replica.url}/ready`)).ok)
  const kv = openLmdb({ path: join(replica.data, 'store'), mode: 'reader', durable: false })
  const [store, repository] = [openStore(kv, { compress: createZstd() }), openLocalChunks({ dataPath: dir })]
  const point = inSnapshot(store, (view) => view.joinPoint()) as JoinPoint
  const owner = {
    key: keccak256(OWNER),
    value: encodeAccount(new Uint8Array(8), bigintTo(42n, 32), fromHex(EMPTY_CODE_HASH)),
  }
  await repository.publish('manifests', {
    cluster: 'bench',
    chainId: `${CHAIN_ID}`,
    generation: 1,
    feed: point.identity.feed,
    position: point.joined.position,
    block: refOf(point.header),
    stateRoot: toHex(point.header.stateRoot),
    takenAtMs: Date.now(),
    hasPlainKeys: false,
    hot: [],
    blocks: await writeBlocks(
      { point, read: (read) => inSnapshot(store, read) },
      { before: [], start: -1 },
      {
        repository,
        step: async () => {},
      },
    ),
    layers: [await repository.writeRun(mergeLayers([filler(megabytes), [[owner]]]), 'none')],
    joinPoint: await repository.put(encodeJoinPoint(point)),
  })
  await kv.close()
}

function* filler(megabytes: number): SortedRows {
  const value = new Uint8Array(randomBytes(FILLER_BYTES))
  for (let at = 0; at < megabytes; at++) {
    const prefix = u32(Math.floor((2 ** 32 * at) / megabytes))
    yield Array.from({ length: 1e6 / FILLER_BYTES }, (_, i) => ({
      key: concatBytes(prefix, bigintTo(BigInt(i), 29)),
      value,
    }))
  }
}
