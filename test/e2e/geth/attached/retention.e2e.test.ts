/**
 * With traffic over a fixed set of keys, snapshots and feed retention, no directory of a cluster keeps growing, and
 * reads across the moving start of the block history window equal geth's.
 */
import { subscriptionLimits } from '#ethereum/rpc/subscriptions/limits.ts'
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { keccak256 } from 'viem'
import type { Manifest } from '#store/chunks/manifest.ts'
import { Devnet, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { drover } from '#test/e2e/snapshot/commands.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { startPool, TRIM_SECRET, untilStateSynced } from './pool.ts'
import { localStorePath } from '#service/master/local-store-path.ts'
import { openControl } from '#service/control/open.ts'
import { defaultSettings } from '#cluster/control/server/settings.ts'
import { silent } from '#base/io/logger.ts'
import { reading, TABLES } from '#base/io/storage/key-value.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { prunedBelow, readStatus } from '#store/meta.ts'
import { subscribe } from '#test/support/subscriber.ts'

/** At full size, the run also outlasts the hashes that pruning keeps, and the blocks that fork choice tracks. */
const WINDOW = sized(128, 640)
/** A window of these outweighs the space that a store reserves. */
const DATA_BYTES = sized(16_000, 4_000)
/** So that the window lasts the hour that a duration must. */
const BLOCK_SECONDS = 30
const GROWTH_MAX = 1.2
const RESUME_BLOCKS_MAX = subscriptionLimits.replayBlocksMax.value
const WAIT_MS = 120_000
const LOGGER: Hex = `0x${'11'.repeat(20)}`
const ANCESTOR: Hex = `0x${'22'.repeat(20)}`
const wallet = new Wallet('retention')
const withCode = (code: string) => ({ balance: '0x1', code })
const ALLOC = {
  [wallet.address]: { balance: toHex(10n ** 27n) },
  // Stores the block number in slot 0, and logs the call data with that number as its topic.
  [LOGGER]: withCode('0x435f55365f5f3743365fa1'),
  // Returns BLOCKHASH(NUMBER - 256).
  [ANCESTOR]: withCode('0x6101004303405f5260205ff3'),
  // The ring buffers of EIP-4788 and EIP-2935 would add keys for 8,191 blocks.
  '0x000F3df6D732807Ef1319fB7B8bB8522d0Beac02': withCode('0x00'),
  '0x0000F90827F1C53a10cb7A02335B175320002935': withCode('0x00'),
}

test('disk use levels off, and reads across the boundary equal geth', {
  ...needs('geth'),
  timeout: scaled(sized(600_000, 2_400_000)),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const net = await Devnet.start({ alloc: ALLOC })
  stack.defer(() => net.stop())
  const geth = await net.addNode({ kind: 'ordinary' })
  /** Entry `n` is block `n + 1`. */
  const chain: { readonly hash: Hex; readonly transaction: Hex }[] = []
  const startTime = Math.floor(Date.now() / 1_000) - 500_000
  const mine = async (): Promise<void> => {
    const raw = await wallet.sign({
      to: LOGGER,
      data: `0x${randomBytes(DATA_BYTES).toString('hex')}`,
      gas: 2_000_000n,
    })
    const finalized = chain.at(-1)?.hash
    const { hash } = await net.produce({
      txs: [raw],
      safe: finalized,
      finalized,
      timestamp: startTime + BLOCK_SECONDS * chain.length,
    })
    chain.push({ hash, transaction: keccak256(raw) })
  }
  for (let i = 0; i < 4; i++) await mine()

  const fast = ['--sync-duty-cycle', '100']
  const pool = await startPool(geth.ipc, () => ['--local-proving', 'auto', ...fast], 'gossip')
  stack.defer(pool.stop)
  const path = (...names: string[]): string => join(dirname(pool.master.dataPath), ...names)
  const start = (...args: string[]) => {
    const process = new DroverProcess(...args)
    stack.defer(async () => void (await process.kill('SIGKILL')))
    return process.start(WAIT_MS)
  }
  const replica = (id: string, ...more: string[]) =>
    pool.replica(id, '--state-history', '128', ...fast, ...more)
  const snapshots = ['--snapshots', path('snapshots')]
  const control = pool.linkOf('control')
  const port = await freePort()
  const gateway = `http://127.0.0.1:${port}`
  const [r1, r2] = await Promise.all([
    // One keeps its synced state, and the other rebases onto each snapshot.
    replica('r1', '--block-history', `${WINDOW}`, '--state=sync'),
    replica('r2', '--block-history', `${BLOCK_SECONDS * WINDOW}s`, ...snapshots),
    start(
      'control',
      'serve',
      '--control-id=1',
      `--control-initial-cluster=1=${control}`,
      `--control-datadir=${path('control')}`,
    ),
    start(
      'gateway',
      '--id=g1',
      `--port=${port}`,
      `--join=${pool.feed}`,
      `--control=${control}`,
      `--control-cache-dir=${path('g1')}`,
    ),
  ])
  await untilStateSynced(r1)

  const untilAtHead = (url: string) =>
    waitFor(
      `${url} to reach the head`,
      WAIT_MS,
      async () => Number((await rpcCall(url, 'eth_blockNumber', [])).result) === chain.length || undefined,
    )
  const assertAsGeth = async (url: string, method: string, ...params: unknown[]): Promise<void> => {
    const [own, expected] = await Promise.all([url, geth.http].map((at) => result(at, method, params)))
    assert.notEqual(expected, null)
    assert.deepEqual(own, expected, `${method} ${JSON.stringify(params)} at block ${chain.length}`)
  }
  const compare = async (url: string, number: number): Promise<void> => {
    const { hash, transaction } = chain[number - 1] ?? assert.fail()
    const range = { fromBlock: toHex(number), toBlock: toHex(number + 4) }
    await Promise.all([
      assertAsGeth(url, 'eth_getLogs', range),
      assertAsGeth(url, 'eth_getLogs', { ...range, address: LOGGER }),
      assertAsGeth(url, 'eth_getLogs', { blockHash: hash }),
      assertAsGeth(url, 'eth_getBlockByHash', hash, false),
      assertAsGeth(url, 'eth_getBlockReceipts', toHex(number)),
      assertAsGeth(url, 'eth_getTransactionByHash', transaction),
      assertAsGeth(url, 'eth_getTransactionReceipt', transaction),
      assertAsGeth(url, 'eth_feeHistory', '0x5', range.toBlock, [50]),
    ])
    const logs: unknown[] = []
    for (let page = { logs, cursor: null, more: true }; page.more; logs.push(...page.logs))
      page = (await result(url, 'drover_getLogs', [range, page.cursor])) as typeof page
    assert.deepEqual(logs, await geth.rpc('eth_getLogs', range))
  }

  const store = openControl({ control, controlTimeoutMs: WAIT_MS, controlCachePath: path('client') }, silent)
  stack.defer(() => store.close())
  // The run is too short for the control store to compact its journal, so that is checked separately below.
  const sizes = {
    ...Object.fromEntries(
      ['r1', 'r2', 'm1', 'feed', 'g1', 'snapshots'].map((name) => [name, () => diskBytes(path(name))]),
    ),
    'control keys': async () => JSON.stringify(await store.list('')).length,
    // Most of so small a store is free pages, in which its rows could grow unnoticed.
    'rows of r1': () => rowBytes(path('r1', 'store')),
  }
  const peaks = Object.entries(sizes).map(([name, sizeOf]) => ({ name, sizeOf, bytes: [0, 0, 0, 0, 0] }))
  await untilAtHead(gateway)
  const subscriber = await subscribe(gateway, 'cursors')
  await waitFor('a cursor', WAIT_MS, () => subscriber.cursors.logs)
  subscriber.close()
  const common = [...snapshots, '--feed', pool.feed]
  let slowestRoundMs = 0
  for (let window = 0; window < 5; window++) {
    const measure = async (): Promise<void> => {
      for (const { sizeOf, bytes } of peaks) bytes[window] = Math.max(bytes[window] ?? 0, await sizeOf())
    }
    // Keep the last two windows as slow as the slowest before them. A store cannot reuse the pages that were
    // replaced since its last checkpoint, so its file also grows with the number of blocks per second.
    const roundMsMin = window < 3 ? 0 : slowestRoundMs
    const startMs = performance.now()
    let round = 0
    for (; chain.length < (window + 1) * WINDOW; round++) {
      const near = chain.length - WINDOW - 4 + (round % 7)
      const grow = async (): Promise<void> => {
        for (let i = 0; i < 8; i++) await mine()
      }
      await Promise.all([grow(), near > 0 && compare(gateway, near), sleep(roundMsMin)])
      await untilAtHead(gateway)
      await measure()
    }
    if (window < 3) slowestRoundMs = Math.max(slowestRoundMs, (performance.now() - startMs) / round)

    await untilAtHead(r1.url)
    const created = drover('snapshot', 'create', `--datadir=${r1.dataPath}`, '--duty-cycle=100', ...common)
    while ((await Promise.race([created, sleep(1_000)])) === undefined) await mine()
    await measure()
    await drover('snapshot', 'prune', ...snapshots, '--keep=1')
    await drover(
      'snapshot',
      'retain',
      ...common,
      '--keep=1',
      `--datadir=${path('trial')}`,
      '--retention-time=0s',
      `--trim-secret=${TRIM_SECRET}`,
    )
  }
  for (const { name, bytes } of peaks)
    t.diagnostic(`${name}: ${bytes.map((one) => Math.round(one / 1_024)).join(', ')} KiB`)
  for (const { name, bytes } of peaks) {
    const [, , third = 0, , fifth = 0] = bytes
    assert.ok(third > 0 && fifth <= GROWTH_MAX * third, `${name} has grown from ${third} to ${fifth} bytes`)
  }

  const journalBytesMax = defaultSettings.snapshotAfterBytes + 2 * defaultSettings.segmentBytesMax
  const value = 'x'.repeat(60_000)
  for (let written = 0; written < 3 * journalBytesMax; written += value.length)
    await store.write([{ key: 'overwritten', value }])
  await waitFor(
    'the control store to compact its journal',
    WAIT_MS,
    () => diskBytes(path('control')) <= journalBytesMax || undefined,
  )

  await assertAsGeth(gateway, 'eth_getBlockByNumber', 'earliest', false)
  await compare(gateway, 8)
  const missed = (await result(gateway, 'drover_getLogs', [{ toBlock: '0x8' }, subscriber.cursors.logs])) as {
    logs: unknown[]
  }
  assert.deepEqual(missed.logs, await geth.rpc('eth_getLogs', { fromBlock: '0x5', toBlock: '0x8' }))
  if (chain.length > RESUME_BLOCKS_MAX) await assert.rejects(subscribe(gateway, subscriber), /cursor/)
  else {
    // The node supplies the blocks that the replicas have pruned.
    const { events, close } = await subscribe(gateway, subscriber)
    const expected = (await geth.rpc('eth_getLogs', { fromBlock: '0x5' })) as unknown[]
    await waitFor(
      'the missed logs',
      WAIT_MS,
      () => events.logs.length >= expected.length || undefined,
    ).finally(close)
    assert.deepEqual(events.logs, expected)
  }
  assert.doesNotMatch(r1.process.log + pool.master.process.log, /restarting state sync/)
  assert.equal(await pool.master.metric('drover_master_local_proving'), 1)
  // The master stores only headers, which weigh too little to show in its size.
  const kv = openLmdb({ path: join(localStorePath(pool.master), 'store'), mode: 'reader', durable: false })
  stack.defer(() => kv.close())
  assert.ok(prunedBelow(reading(kv, readStatus)) > chain.length - 256)

  const [id = ''] = readdirSync(path('snapshots', 'manifests'))
  const { blocks } = JSON.parse(readFileSync(path('snapshots', 'manifests', id), 'utf8')) as Manifest
  await waitFor(
    'r2 to rebase',
    WAIT_MS,
    () => readdirSync(path('r2', 'snapshot', 'manifests')).includes(id) || undefined,
  )
  const local = readdirSync(path('r2', 'snapshot', 'chunks'))
  assert.ok(blocks.length > 0 && !blocks.some(({ hash }) => local.includes(hash)), 'no block is stored twice')

  // It starts no backfill, so its blocks must come from the store of r2.
  const r3 = await replica('r3', '--snapshots', `peer:${r2.link}`)
  const oldest = chain.length - WINDOW
  await waitFor(
    'r3 to restore its blocks',
    WAIT_MS,
    async () => (await rpcCall(r3.url, 'eth_getBlockByNumber', [toHex(oldest), false])).result,
  )
  for (const { url } of [r1, r2, r3]) {
    await untilAtHead(url)
    await compare(url, oldest)
    await assertAsGeth(url, 'eth_call', { to: ANCESTOR }, 'latest')
  }
  for (const { url } of [r1, r2])
    for (const [method, param] of [
      ['eth_getLogs', { fromBlock: toHex(oldest - 32), toBlock: toHex(oldest + 1) }],
      ['eth_getTransactionByHash', chain[oldest - 32]?.transaction],
      ['eth_getBlockReceipts', chain[oldest - 32]?.hash],
    ] as const)
      assert.equal((await rpcCall(url, method, [param])).error?.code, 4444, method)
})

/** Sums the pages that a store's tables occupy. */
async function rowBytes(path: string): Promise<number> {
  const kv = openLmdb({ path, mode: 'reader', durable: false })
  const bytes = TABLES.reduce((sum, table) => sum + kv.bytes(table), 0)
  await kv.close()
  return bytes
}

/** Sums the allocated bytes, because a store's file is sparse. */
function diskBytes(path: string): number {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (!stats?.isDirectory()) return 512 * (stats?.blocks ?? 0)
  return readdirSync(path).reduce((sum, name) => sum + diskBytes(join(path, name)), 0)
}
