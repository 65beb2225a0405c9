/**
 * Replicas backfill together in virtual time, over a network with random delays. A simulated node counts how often it
 * returns each block.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { encodeBlockFrame } from '#cluster/feed/codec/frame.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import {
  type BlockRange,
  type BlockResponse,
  createStateRequester,
  createStateResponder,
} from '#cluster/link/codec/state-sync.ts'
import type { Exchange } from '#cluster/net/exchange.ts'
import { connectBlockSource, createBlockSource, serveBlockSource } from '#replica/backfill/block-source.ts'
import { askForBlocks, PeerRanges } from '#replica/backfill/peer-ranges.ts'
import { createBlockServer } from '#replica/state-sync/serve/backfill.ts'
import { runBackfill } from '#replica/backfill/backfill.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'
import { createRangePreparer } from '#replica/backfill/prepare-range.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { withView } from '#store/store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { ChannelMessage } from '#base/io/channel.ts'

/** The feed's start block. */
const START = 100
const SEEDS = 3
const NONE = new Uint8Array()
const builder = createChainBuilder()
const chain: Frame[] = []
for (let number = 1; number <= START + 40; number++) {
  const frame = builder.next({ parent: chain[number - 1] ?? builder.genesis })
  const empty = fromHex(EMPTY_TRIE_ROOT)
  const roots = { transactionsRoot: empty, receiptsRoot: empty, withdrawalsRoot: empty }
  const header = headerFromFields({ ...frame.block.header, ...roots, ommersHash: keccak256(encodeRlp([])) })
  chain[number] = { ...frame, block: { ...frame.block, header } }
}
const blockAt = (number: number): Frame => chain[number] ?? assert.fail(`no block ${number}`)
const range = (from: number, to: number): number[] =>
  Array.from({ length: to + 1 - from }, (_, i) => from + i)

function createCluster(seed: number) {
  const clock = createVirtualClock()
  const prng = createPrng(seed)
  const fetched: number[] = []
  const logged: string[] = []
  const log: Logger = { ...silent, info: (message) => void logged.push(message) }
  const servers = new Map<string, Exchange | undefined>()
  const delay = () => clock.sleep(prng.between(1, 80))
  const dial = async (address: string, signal: AbortSignal) =>
    createStateRequester(async (request) => {
      await delay()
      const response = await servers.get(address)?.(request)
      await delay()
      if (response === undefined || signal.aborted) throw new Fault('net/lost', 'no longer connected')
      return response
    })

  /** Creates a replica whose store begins at block `first`, and whose window has this many blocks. */
  function replica(name: string, { blocks = START, first = START } = {}) {
    const store = openStore(memoryKeyValue(), { compress: stored, blockHistory: blocks })
    store.initialise(builder.identity, { header: blockAt(first).block.header, hashesBelow: NONE })
    let end = new AbortController()
    const self = {
      store,
      hasSpace: true,
      /** The oldest block of the node that this replica's master follows. */
      nodeFrom: 0,
      isNodeHung: false,
      /** Whether it has received a block from the node. */
      hasFetched: false,
      lie: (response: BlockResponse, _range: BlockRange): BlockResponse => response,
      oldest: () => withView(store, ({ chainFrom }) => chainFrom),
      kill() {
        servers.set(name, undefined)
        end.abort()
      },
      start() {
        const { signal } = (end = new AbortController())
        const addresses = () => [...servers.keys()]
        const peers = new PeerRanges(
          { isAlone: false },
          { what: 'blocks', ask: askForBlocks, addresses, dial, clock, random: prng, log, signal },
        )
        const serve = createBlockServer(10, { store, clock, election: () => peers.election() })
        servers.set(
          name,
          createStateResponder({ blocks: async (wanted) => self.lie(await serve(wanted), wanted) }),
        )
        const [near, far] = mailboxPair<ChannelMessage>()
        serveBlockSource(createBlockSource([peers]), far)
        const callNode: CallClient = async (method, [id]) => {
          await clock.sleep(50)
          while (self.isNodeHung && !signal.aborted) await clock.sleep(10_000)
          if (signal.aborted) throw new Fault('backfill/unavailable', 'the replica was killed')
          if (method === 'eth_blockNumber') return { result: '0xffff' }
          const number =
            String(id).length === 66 ? chain.findIndex((one) => one?.block.header.hash === id) : Number(id)
          if (number < self.nodeFrom) return { error: { code: 4444, message: 'pruned history unavailable' } }
          if (method !== 'debug_getRawBlock') return { result: [] }
          fetched.push(number)
          self.hasFetched = true
          return { result: toHex(encodeRlp([decodeRlp(blockAt(number).block.header.rlp), [], [], []])) }
        }
        const meter = createMeterRegistry()
        const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
        sharedStatus.setReady()
        const { config } = builder.genesis
        const prepare = createRangePreparer({ clientOf: () => callNode, config, compress: stored, clock })
        void runBackfill(
          { window: () => ({ kind: 'blocks', blocks: blocks - 1 }), loadPercent: 10 },
          {
            store,
            commit: (change) => store.commit(change) > 0,
            masters: () => ['m1'],
            members: connectBlockSource(near, signal),
            workers: { rangesMax: 4, prepare, release() {} },
            hasFreeSpace: () => self.hasSpace,
            condition: createApplierMetrics(meter).condition,
            log: silent,
            sharedStatus,
            meter,
            clock,
          },
          signal,
        )
        return self
      },
    }
    return self
  }
  type Replica = ReturnType<typeof replica>

  const until = async (isDone: () => boolean, limitMs: number): Promise<void> => {
    for (const endMs = clock.nowMs() + limitMs; !isDone(); await clock.advance(100))
      assert.ok(clock.nowMs() < endMs, `seed ${seed}: not done after ${limitMs} ms`)
  }
  return {
    clock,
    replica,
    until,
    /** Starts three replicas together, and returns them once the first of the list has fetched some blocks. */
    async fetching(): Promise<[Replica, Replica, Replica]> {
      const all = ['a', 'b', 'c'].map((name) => replica(name).start())
      await until(() => all.every((one) => one.oldest() < START - 20), 30_000)
      return all.sort((a, b) => Number(b.hasFetched) - Number(a.hasFetched)) as [Replica, Replica, Replica]
    },
    complete: (replicas: readonly Replica[], limitMs = 40_000, oldest = 1) =>
      until(() => replicas.every((one) => one.oldest() === oldest), limitMs),
    /** Asserts that the node has returned each of these blocks once, or at most twice if it is in `lost`. */
    assertFetched(numbers: readonly number[], lost: readonly number[] = []): void {
      const once = fetched.filter((number, i) => !lost.includes(number) || fetched.indexOf(number) === i)
      assert.deepEqual(
        once.toSorted((a, b) => a - b),
        numbers,
        `seed ${seed}`,
      )
    },
    fetched,
    logged,
  }
}

function scenario(name: string, run: (cluster: ReturnType<typeof createCluster>) => Promise<void>): void {
  test(name, async () => {
    for (let seed = 0; seed < SEEDS; seed++) await run(createCluster(seed))
  })
}

scenario('replicas that start together fetch each block from the node once', async (cluster) => {
  await cluster.complete(range(1, 8).map((i) => cluster.replica(`r${i}`).start()))
  cluster.assertFetched(range(1, START))
})

scenario('replicas with different --block-history continue where the others end', async (cluster) => {
  const counts = [10, 30, 55, START]
  const all = counts.map((blocks) => cluster.replica(`r${blocks}`, { blocks }).start())
  await cluster.until(() => all.every((one, i) => one.oldest() === START + 1 - (counts[i] ?? 0)), 40_000)
  cluster.assertFetched(range(1, START))
})

for (const isRestarted of [false, true])
  scenario(
    `after a kill, only blocks that no ${isRestarted ? '' : 'other '}store has are fetched again`,
    async (cluster) => {
      const [fetcher, ...others] = await cluster.fetching()
      await cluster.until(() => others.every((one) => one.oldest() > fetcher.oldest()), 10_000)
      fetcher.kill()
      const alive = isRestarted ? [fetcher, ...others] : others
      const lost = cluster.fetched.filter((number) => alive.every((one) => number < one.oldest()))
      await cluster.clock.advance(10_000)
      if (isRestarted) fetcher.start()
      await cluster.complete(alive)
      cluster.assertFetched(range(1, START), lost)
    },
  )

scenario('another replica takes over from one that is out of disk space', async (cluster) => {
  const [fetcher, ...others] = await cluster.fetching()
  fetcher.hasSpace = false
  await cluster.complete(others)
  fetcher.hasSpace = true
  await cluster.complete([fetcher], 60_000)
  cluster.assertFetched(range(1, START))
})

scenario('a replica whose node is pruned leaves the rest to another, and copies it', async (cluster) => {
  const all = await cluster.fetching()
  all[0].nodeFrom = 40
  await cluster.complete(all, 90_000)
  cluster.assertFetched(range(1, START))
})

scenario('replicas whose nodes are all pruned do not log their elections for ever', async (cluster) => {
  const all = await cluster.fetching()
  for (const one of all) one.nodeFrom = 40
  await cluster.complete(all, 90_000, 40)
  await cluster.clock.advance(120_000)
  const { length } = cluster.logged
  await cluster.clock.advance(120_000)
  assert.deepEqual(cluster.logged.slice(length), [])
})

scenario('replicas stop waiting for one whose node hangs', async (cluster) => {
  const [fetcher, ...others] = await cluster.fetching()
  fetcher.isNodeHung = true
  await cluster.complete(others, 130_000)
  cluster.assertFetched(range(1, START))
})

scenario('when a stalled replica recovers, only one of the two continues with the node', async (cluster) => {
  const all = await cluster.fetching()
  const stalled = all[0]
  stalled.isNodeHung = true
  await cluster.until(() => all.some((one) => one !== stalled && one.hasFetched), 130_000)
  // It still receives the range that it had requested.
  const lost = range(stalled.oldest() - 16, stalled.oldest() - 1)
  stalled.isNodeHung = false
  await cluster.complete(all, 300_000) // a long pause follows its slow round
  cluster.assertFetched(range(1, START), lost)
})

const LIES: Readonly<
  Record<string, (response: BlockResponse, wanted: BlockRange) => Partial<BlockResponse>>
> = {
  'sends garbage': (_, { count }) => ({ from: 0, frames: count > 0 ? [Uint8Array.of(1, 2, 3)] : [] }),
  'sends other blocks': () => ({ from: 0, frames: [encodeBlockFrame(blockAt(START + 1), stored)] }),
  'withholds the blocks that it claims to have': () => ({ from: 0, frames: [] }),
  'claims to be fetching': () => ({ claim: 'fetching', rank: 0 }),
  'remains a candidate of the lowest rank': () => ({ claim: 'candidate', rank: 0 }),
  'remains a candidate of the highest rank': () => ({ claim: 'candidate', rank: 2 ** 50 }),
}
for (const [what, lie] of Object.entries(LIES))
  scenario(`a peer that ${what} only delays the others`, async (cluster) => {
    cluster.replica('liar', { blocks: 0 }).start().lie = (truth, wanted) => ({
      ...truth,
      ...lie(truth, wanted),
    })
    await cluster.complete(
      ['a', 'b', 'c'].map((name) => cluster.replica(name).start()),
      130_000,
    )
    cluster.assertFetched(range(1, START))
  })

scenario(
  'a replica that joins later gets the feed and the history from peers, though the node has neither',
  async (cluster) => {
    const early = cluster.replica('early', { blocks: 50 }).start()
    const plain = cluster.replica('plain', { blocks: 0 }).start()
    const before = { exists: NONE, nonces: NONE, balances: NONE, codeHashes: NONE, slotValues: NONE }
    for (const number of range(START + 1, START + 40))
      plain.store.commit((writer) => writer.apply({ ...blockAt(number), before }))
    await cluster.complete([early], 40_000, 51)
    const late = cluster.replica('late', { blocks: 90, first: START + 40 })
    late.nodeFrom = Number.POSITIVE_INFINITY
    await cluster.complete([late.start()], 40_000, 51)
    cluster.assertFetched(range(51, START))
  },
)

scenario('after a gap in the feed, the cluster fetches only the gap', async (cluster) => {
  const all = await cluster.fetching()
  await cluster.complete(all)
  const start = { header: blockAt(START + 25).block.header, hashesBelow: NONE }
  for (const { store } of all) {
    store.commit((writer) => writer.restartAt(start))
    store.finishRestart()
  }
  await cluster.complete(all)
  cluster.assertFetched(range(1, START + 25))
})

test('a replica that is stopping does not wait for the thread that serves its source', async () => {
  const [near] = mailboxPair<ChannelMessage>()
  const stop = new AbortController()
  const source = connectBlockSource(near, stop.signal)
  const fetch = () => source.fetch({ newest: START, count: 1 })
  const before = fetch()
  stop.abort()
  for (const fetched of [before, fetch()]) assert.deepEqual(await fetched, { frames: [], isPending: true })
})

test('a server limits its responses, and its callers share one duty cycle', async (t) => {
  const cluster = createCluster(0)
  const { clock } = cluster
  const source = cluster.replica('a').start()
  await cluster.complete([source])
  const { view: open } = source.store
  t.mock.method(source.store, 'view', () => {
    const view = open()
    return { ...view, blockFrame: (number: number) => (clock.pause(10), view.blockFrame(number)) }
  })
  const serve = createBlockServer(10, {
    store: source.store,
    clock,
    election: () => ({ rank: 1, claim: 'none' }),
  })
  const startMs = clock.nowMs()
  const responses = range(1, 6).map(async () => {
    const { frames } = await serve({ newest: START, count: 1e9 })
    return [frames.length, frames.length && clock.nowMs() - startMs]
  })
  await clock.advance(5_000)
  const got = await Promise.all(responses)
  assert.deepEqual(
    got.map(([count]) => count),
    [5, 5, 5, 5, 0, 0],
  )
  assert.ok((got[3]?.[1] ?? 0) >= 1_550)
})
