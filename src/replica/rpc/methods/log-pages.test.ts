import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { concatBytes, fromUtf8, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openStore } from '#store/open-store.ts'
import type { Store } from '#store/store.ts'
import { type ChainBuilder, createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { type Paging, ResultPage } from '#replica/rpc/view/result-page.ts'
import { CACHED_LOGS_MIN } from './log-cache.ts'
import { logMethods, PAGE_BYTES_MAX } from './logs.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { ScanPaused, type Turn } from '#replica/rpc/view/rpc-context.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const BLOCKS = 6
const LOGS_EACH = 5
const DATA_BYTES = 150_000

/** Some blocks are in the log index, and the others are found by their bloom filters. */
function chainOfLargeLogs() {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  let parent: Parameters<typeof chain.next>[0] = {}
  for (let i = 0; i < BLOCKS; i++) {
    const logs = Array.from({ length: LOGS_EACH }, (_, n) => ({
      address: makeAddress(1 + (n % 2)),
      topics: [],
      data: new Uint8Array(DATA_BYTES).fill(16 * i + n),
    }))
    const frame = chain.next({ ...parent, logs: [logs] })
    store.commit((writer) => writer.apply(frame))
    parent = { parent: frame }
    if (i === BLOCKS / 2) store.commit((writer) => void writer.index(1_000_000))
  }
  const getLogs = createGetLogs(store, chain)
  return (filter: object, paging?: Paging, turn?: Turn) =>
    getLogs({ fromBlock: 'earliest', ...filter }, paging, turn)
}

function createGetLogs(store: Store, chain: ChainBuilder, { cacheBytes = 0, logsMax = 10_000 } = {}) {
  const cache = createResultCache(cacheBytes, createMeterRegistry())
  const storeView = store.view()
  const { head, safe, finalized } = storeView.heads
  return (filter: object, paging?: Paging, turn?: Turn) =>
    logMethods.eth_getLogs([filter], {
      storeView,
      head: { position: 0, head, safe, finalized },
      announcedNumber: head.number,
      config: chain.genesis.config,
      gasMax: 0n,
      options: { ...REPLICA_DEFAULTS, callTimeMaxMs: 0 },
      settings: { ...DEFAULT_SETTINGS, logsMax },
      turn,
      nowMs: () => 0,
      pace: unpaced,
      paging,
      cache,
    })
}

test('the pages of eth_getLogs concatenate to the unpaged result', () => {
  const getLogs = chainOfLargeLogs()
  for (const filter of [{}, { address: `0x${Buffer.from(makeAddress(1)).toString('hex')}` }]) {
    const whole = getLogs(filter)
    assert.equal(fromUtf8(inPages(getLogs, filter)), fromUtf8(bytesOf(whole)))
  }
})

function inPages(getLogs: ReturnType<typeof createGetLogs>, filter: object): Uint8Array {
  const pages: Uint8Array[] = []
  for (let page = getLogs(filter, {}); ;) {
    assert.ok(page instanceof ResultPage)
    assert.ok(
      page.bytes.length <= PAGE_BYTES_MAX + 2 * DATA_BYTES + 1_000,
      'a page exceeds its limit by at most one log',
    )
    pages.push(page.bytes)
    if (page.next === undefined) break
    page = getLogs(filter, { from: page.next })
  }
  assert.ok(pages.length > 3)
  return concatBytes(...pages)
}

test('a small eth_getLogs result is a single page', () => {
  const page = chainOfLargeLogs()({ fromBlock: 'latest', address: `0x${'9'.repeat(40)}` }, {})
  assert.ok(page instanceof ResultPage)
  assert.deepEqual([fromUtf8(page.bytes), page.next], ['[]', undefined])
})

test('eth_getLogs serves a single block regardless of its log count, by number or hash, paged or not', () => {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  const log = { address: makeAddress(1), topics: [], data: new Uint8Array(0) }
  const half = new Array<typeof log>(6_000).fill(log)
  const full = chain.next({ logs: [half, half] })
  const next = chain.next({ parent: full, logs: [[log]] })
  store.commit((writer) => [full, next].forEach((frame) => writer.apply(frame)))
  const getLogs = createGetLogs(store, chain)
  const whole = getLogs({ fromBlock: '0x1', toBlock: '0x1' })
  const logs = JSON.parse(fromUtf8(bytesOf(whole))) as { logIndex: string }[]
  assert.deepEqual([logs.length, logs.at(-1)?.logIndex], [12_000, '0x2edf'])
  assert.deepEqual(bytesOf(getLogs({ blockHash: full.block.header.hash })), bytesOf(whole))
  assert.deepEqual(inPages(getLogs, { fromBlock: '0x1', toBlock: '0x1' }), bytesOf(whole))
  for (const [fromBlock, to] of [
    ['0x0', '0x0'],
    ['0x1', '0x1'],
  ])
    assert.throws(() => getLogs({ fromBlock, toBlock: '0x2' }), {
      message: `query returned more than 10000 results. Try with this block range [${fromBlock}, ${to}].`,
    })
})

test('eth_getLogs gives the same result if it pauses at every block, paged or not', () => {
  const getLogs = chainOfLargeLogs()
  let pauses = 0
  const withScanResumption: typeof getLogs = (filter, paging) => {
    for (let resumed: object | undefined; ; pauses++)
      try {
        return getLogs(filter, paging, { resumed, isOver: () => true })
      } catch (error) {
        if (!(error instanceof ScanPaused)) throw error
        resumed = structuredClone(error.progress)
      }
  }
  for (const filter of [{}, { address: `0x${Buffer.from(makeAddress(2)).toString('hex')}` }]) {
    const whole = fromUtf8(bytesOf(getLogs(filter)))
    pauses = 0
    assert.ok(fromUtf8(bytesOf(withScanResumption(filter))) === whole)
    assert.ok(pauses >= 2)
    assert.ok(fromUtf8(inPages(withScanResumption, filter)) === whole)
  }
})

test('eth_getLogs gives the same results and errors with cached blocks, wherever earlier queries have paused', () => {
  const chain = createChainBuilder()
  const prng = createPrng('cached logs')
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  const addresses = [1, 2].map(makeAddress)
  const topic = new Uint8Array(32)
  const counts = [150, 0, 90, CACHED_LOGS_MIN, 40, 150, 1, 90]
  for (const [i, length] of counts.entries()) {
    const logs = Array.from({ length }, () => ({
      address: prng.pick(addresses),
      topics: prng.pick([[], [topic], [topic, topic]]),
      data: new Uint8Array(0),
    }))
    store.commit((writer) => writer.apply(chain.next({ logs: [logs] })))
    if (i === 4) store.commit((writer) => void writer.index(1_000_000))
  }
  const outcomeOf = (getLogs: typeof uncached, filter: object, resumed?: object): string => {
    try {
      return fromUtf8(bytesOf(getLogs(filter, undefined, { resumed, isOver: () => prng.chance(0.2) })))
    } catch (error) {
      return error instanceof ScanPaused ? outcomeOf(getLogs, filter, error.progress) : String(error)
    }
  }
  const uncached = createGetLogs(store, chain, { logsMax: 200 })
  const cached = createGetLogs(store, chain, { logsMax: 200, cacheBytes: 1e7 })
  for (let i = 0; i < 400; i++) {
    const [fromBlock, toBlock] = [0, 1].map(() => `0x${1 + prng.pick([...counts.keys()])}`).sort()
    const address = addresses.filter(() => prng.chance(0.5)).map((one) => toHex(one))
    const filter = { fromBlock, toBlock, address, topics: prng.pick([[], [null], [null, toHex(topic)]]) }
    assert.ok(outcomeOf(cached, filter) === outcomeOf(uncached, filter), JSON.stringify(filter))
  }
  const first = { fromBlock: '0x1', toBlock: '0x1' }
  cached(first)
  cached(first, undefined, { resumed: undefined, isOver: () => assert.fail('a cached block was scanned') })
})

function bytesOf(result: ReturnType<typeof logMethods.eth_getLogs>): Uint8Array {
  return result instanceof ResultPage ? result.bytes : concatBytes(...result.parts)
}
