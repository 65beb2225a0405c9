/**
 * Tests which falsified data each proof level detects. Production masters follow a real geth through a lying
 * proxy, and the feed shows what replicas would receive. The result must equal the table in docs/proof.md;
 * UPDATE=1 rewrites that table.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import test from 'node:test'
import '#test/support/wasm.ts'
import { parseGenesis } from '#chain/fork/genesis-file.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { createHttpClient } from '#io/node/http/client.ts'
import { createRandom } from '#io/node/random/random.ts'
import { createWebSocketClient } from '#io/node/web-socket/client.ts'
import { type Logger, silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import { createMemoryRecordLog } from '#io/testing/memory-record-log.ts'
import type { CompleteFrame } from '#feed/fork-choice/effects.ts'
import { createFeedMachine } from '#feed/fork-choice/machine.ts'
import { createExecutionClient } from '#master/client/client.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createInlineFollower } from '#sim/cluster/inline-follower.ts'
import { openStore } from '#store/open-store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import type { Devnet } from '#test/e2e/geth/devnet.ts'
import { result } from '#test/support/json-rpc.ts'
import type { Reply } from '#test/support/rpc-server.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { type Lie, startProxy } from './proxy.ts'
import { LIES, RAW_BLOCK_LIES, startWorld } from './world.ts'

const PAGE = new URL('../../../../docs/proof.md', import.meta.url)
const TABLE = /^\| the client … \|.*\n(?:\|.*\n)+/m
const FALSIFIED_BLOCK = 2

interface Setup {
  readonly level: string
  readonly source: string
  readonly store?: 'plain' | 'trie'
  /** Fixed responses that make a master choose a particular source. */
  readonly fixed?: Readonly<Record<string, Reply>>
}

const AS_ANVIL = { anvil_nodeInfo: { result: { currentBlockNumber: '0x0' } } }
const SETUPS: readonly Setup[] = [
  { level: 'receipts', source: 'trace', fixed: AS_ANVIL },
  { level: 'receipts', source: 'execute', store: 'plain' },
  { level: 'agreed', source: 'trace', fixed: AS_ANVIL },
  { level: 'agreed', source: 'execute', store: 'plain' },
  { level: 'root', source: 'execute', store: 'trie' },
  { level: 'root', source: 'witness' },
  {
    level: 'root',
    source: 'proofs',
    fixed: { debug_executionWitness: { error: { code: -32601, message: 'no' } } },
  },
]

test(
  'each proof level detects the lies listed in docs/proof.md, and the feed still reaches the previous block',
  needs('geth'),
  async (t) => {
    const world = await startWorld()
    const { net } = world
    t.after(() => net.stop())
    await world.pay()
    const rows = Object.entries(LIES).map(([name, lie]) => ({ lie, cells: [name] }))
    for (const setup of SETUPS) {
      const { frame: truth, stop } = await follow(net, setup, undefined)
      assert.equal(stop, undefined)
      assert.equal(truth?.level, setup.level === 'agreed' ? 'receipts' : setup.level)
      for (const { lie, cells } of rows) {
        const found = await follow(net, setup, lie)
        const harmless = found.falsified === 0 ? 'not requested' : 'ignored'
        cells.push(found.stop ?? (found.frame?.frameDigest === truth?.frameDigest ? harmless : '**served**'))
      }
    }
    const titles = ['the client …', ...SETUPS.map(({ level, source }) => `\`${level}\` by ${source}`)]
    const lines = [titles, titles.map(() => '---'), ...rows.map(({ cells }) => cells)]
    const table = lines.map((cells) => `| ${cells.join(' | ')} |\n`).join('')
    const page = readFileSync(PAGE, 'utf8')
    if (process.env['UPDATE'] === '1') writeFileSync(PAGE, page.replace(TABLE, table))
    else assert.equal(TABLE.exec(page)?.[0], table)

    // The weakest level, at which no state root would expose a wrong sender.
    const raw: Setup = { level: 'receipts', source: 'execute', store: 'plain', fixed: {} }
    const truth = (await follow(net, raw, undefined)).frame?.frameDigest ?? assert.fail()
    for (const [name, lie] of Object.entries(RAW_BLOCK_LIES)) {
      const { frame, falsified } = await follow(net, raw, lie)
      assert.ok(falsified, name)
      assert.equal(frame?.frameDigest, truth, name)
    }
    assert.equal((await follow(net, raw, LIES['changes a sender'])).frame?.frameDigest, truth)
    const inBoth: Lie = (json, call) =>
      LIES['changes a transaction'](RAW_BLOCK_LIES['changes a signature'](json, call), call)
    assert.equal((await follow(net, raw, inBoth)).stop, 'rejected')

    for (const lie of [LIES['changes a log'], LIES['changes a receipt']]) {
      const proxy = await startProxy(net.nodes[0]?.http ?? '', lie)
      await result(proxy.url, 'eth_getBlockReceipts', ['latest'])
      proxy.stop()
      assert.equal(proxy.falsified(), 1, 'a master that requested receipts would receive this lie')
    }
  },
)

/**
 * Runs the masters of a new cluster until the block is its head, or until they stop below it. Only the first
 * master receives the lie.
 */
async function follow(net: Devnet, setup: Setup, lie: Lie | undefined) {
  const feed = createMemoryRecordLog()
  const judged = createFeedReader(feed)
  const lies = setup.level === 'agreed' ? [lie, undefined] : [lie]
  const proxies = await Promise.all(
    lies.map((ownLie) => startProxy(net.nodes[0]?.http ?? '', ownLie, setup.fixed)),
  )
  let isRejected = false
  const note: Logger['error'] = (message, facts) => {
    isRejected ||=
      /staying at its parent|cannot decode block from execution client|did not return all state/.test(
        `${message} ${facts?.['reason']}`,
      )
  }
  const log = { ...silent, error: note, warn: note }
  const abort = new AbortController()
  const shared = { net, setup, feed, log, agree: lies.length, signal: abort.signal }
  const running = Promise.all(proxies.map(({ url }) => runMaster(url, shared)))
  try {
    return await waitFor(`the end of ${setup.level} by ${setup.source}`, 60_000, async () => {
      const { head, isDisputed, frame } = await judged()
      const falsified = proxies[0]?.falsified()
      if (head === FALSIFIED_BLOCK) return { falsified, frame }
      if (isDisputed) return { falsified, stop: 'disputed' }
      return isRejected && head === FALSIFIED_BLOCK - 1 ? { falsified, stop: 'rejected' } : undefined
    })
  } finally {
    abort.abort()
    await running.finally(() => proxies.forEach((proxy) => proxy.stop()))
  }
}

/** Returns a function that reads the new records and reports what fork choice has decided. */
function createFeedReader(feed: RecordLog) {
  const machine = createFeedMachine()
  let next = 0
  let frame: CompleteFrame | undefined
  return async () => {
    for (const { bytes } of await feed.read(next, { maxBytes: 1e9 }))
      for (const effect of machine.step(next++, decodeRecord(bytes)))
        if (effect.kind === 'frameComplete') frame = effect.frame
    return { head: machine.heads()?.head.number, isDisputed: machine.dispute() !== undefined, frame }
  }
}

async function runMaster(
  url: string,
  {
    net,
    setup,
    feed,
    log,
    agree,
    signal,
  }: { net: Devnet; setup: Setup; feed: RecordLog; log: Logger; agree: number; signal: AbortSignal },
): Promise<void> {
  const [clock, random, http] = [createClock(), createRandom(), createHttpClient()]
  const client = createExecutionClient(
    { url, timeoutMs: 30_000 },
    { clock, random, http, webSocket: createWebSocketClient(), log },
  )
  const state =
    setup.store === undefined
      ? { heavy: client }
      : {
          store: openStore(memoryKeyValue(), { compress: stored, trie: setup.store === 'trie' }),
          genesis: parseGenesis(readFileSync(net.genesisFile, 'utf8')),
        }
  const master = createInlineFollower(
    { id: url, clientId: url, cluster: 'lied-to', heartbeatMs: 500, agree, forgeFrom: undefined },
    {
      ...state,
      client,
      clock,
      random,
      log,
      compress: stored,
      metrics: createMasterMetrics(createMeterRegistry()),
      openLog: async () => ({ ...feed, close: async () => {} }),
    },
  )
  await master.run(signal).finally(() => http.close())
}
