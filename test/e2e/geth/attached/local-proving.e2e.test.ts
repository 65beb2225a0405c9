/** Masters that prove blocks on a local store, beside a real geth. The steps share one chain and one cluster. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { existsSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'node:test'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { readAll } from '#service/feed/read-all.ts'
import { feedOpener, feedOptions } from '#service/runtime/feed.ts'
import { resolveOptions } from '#service/options/parse.ts'
import { deriveBlock } from '#ethereum/evm/block/derive-block.ts'
import { decodeFrame, encodeFrame } from '#cluster/feed/codec/frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { RecordBody } from '#cluster/feed/records/records.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchBlock } from '#master/client/fetch.ts'
import { fetchWitness, WITNESS_METHODS } from '#master/client/fetch-witness.ts'
import { PROFILES } from '#test/e2e/execution-clients/profiles.ts'
import { startProfileProxy } from '#test/e2e/execution-clients/proxy.ts'
import { inConfig } from '#test/e2e/geth/dishonest/world.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'
import { type PoolMember, startPool, untilStateSynced } from './pool.ts'
import { startAttachedRig } from './rig.ts'

const WAIT_MS = 90_000
/** At full size, the outage outlasts the store's history and the blocks that a master keeps in memory. */
const OUTAGE_BLOCKS = sized(6, 300)
const FAST = ['--sync-duty-cycle', '100']
const PROVEN = 'drover_master_blocks_proven_locally_total'
const compress = createZstd()

test('masters prove blocks on a local store', needs('geth'), async (t) => {
  await using stack = new AsyncDisposableStack()
  const rig = await startAttachedRig({
    accounts: 300,
    slots: 900,
    seed: 'local',
    history: 4,
    finalityLag: 7,
    blockTimeMs: 100,
  })
  stack.defer(rig.stop)
  const pool = await startPool(rig.socket, () => ['--local-proving', 'auto', ...FAST], 'gossip')
  stack.defer(pool.stop)
  const { master: m1 } = pool
  const [gateway, r1] = await Promise.all([pool.gateway([]), pool.replica('r1', '--state=sync', ...FAST)])
  const step = (name: string, run: () => Promise<void>) =>
    t.test(name, () =>
      run().catch((cause: unknown) => {
        throw new Error(`${String(cause)}\n${pool.logs()}`, { cause })
      }),
    )
  const untilServed = (): Promise<unknown> =>
    waitFor('the head', WAIT_MS, async () => {
      const { hash } = (await result(gateway.url, 'eth_getHeaderByNumber', ['latest'])) as { hash: string }
      return hash === rig.network.chain.at(-1)?.hash || undefined
    })
  const grow = async (blocks: number): Promise<void> => {
    for (let i = 0; i < blocks; i++) await rig.network.block()
    await untilServed()
  }
  const untilLocal = ({ metric }: PoolMember): Promise<unknown> =>
    waitFor(
      'local proving',
      WAIT_MS,
      async () => (await metric('drover_master_local_proving')) === 1 || undefined,
    )

  await step('a master fills its store from a replica found by gossip, and leaves witnesses', async () => {
    await untilStateSynced(r1)
    await grow(2)
    await untilLocal(m1)
    const before = (await m1.metric(PROVEN)) || 0
    await grow(3)
    assert.equal(await m1.metric(PROVEN), before + 3)
    assert.equal((await fetchStatus(gateway.url)).masters[0]?.profile?.source, 'execute')
    assert.doesNotMatch(await (await fetch(`${m1.url}/metrics`)).text(), /^drover_replica_/m)
  })

  const bare = { ...PROFILES.reth, missing: [...WITNESS_METHODS, 'eth_getProof'] }
  const proxy = await startProfileProxy(rig.network.builder, bare)
  stack.defer(() => proxy.stop())
  const snapshots = ['--snapshots', join(dirname(r1.dataPath), 'snapshots')]

  await step(
    'one whose node has no witnesses or proofs fills from a snapshot, and follows alone',
    async () => {
      rig.network.begin() // a snapshot waits until its block is finalized
      const create = ['--datadir', r1.dataPath, '--feed', pool.feed, '--duty-cycle', '100', ...snapshots]
      const { code, output } = await DroverProcess.run('snapshot', 'create', ...create)
      await rig.network.quiet()
      assert.equal(code, 0, output)
      await untilServed()
      const m2 = await pool.addMaster('m2', '--client', proxy.url, ...snapshots)
      await untilLocal(m2)
      assert.equal(await m1.process.kill('SIGTERM'), 0)
      await rig.network.reorg(3) // below the block at which the store was proven
      await grow(2)

      await m2.process.kill('SIGKILL')
      const logged = m2.process.log.length
      await rig.network.reorg(4)
      for (let i = 0; i < OUTAGE_BLOCKS; i++) await rig.network.block()
      await m2.process.start()
      await untilServed()
      await rig.network.reorg(2)
      await grow(1)
      assert.equal(await m2.metric(PROVEN), await m2.metric('drover_master_blocks_executed_total'))
      assert.doesNotMatch(m2.process.log.slice(logged), /client-unsupported|local-store|"level":"error"/)
      assert.equal(await m2.process.kill('SIGTERM'), 0)
    },
  )

  await step('a damaged store is replaced while witnesses keep the head moving', async () => {
    writeFileSync(join(m1.dataPath, 'local-store', 'store', 'data.mdb'), new Uint8Array(16_384).fill(7))
    const again = await pool.addMaster('m1', '--client', rig.socket, '--state=sync', ...FAST)
    await grow(1)
    await again.process.waitForLog(/is being replaced.*corrupt/)
    await grow(1)
    await untilLocal(again)
    await grow(2)
    assert.ok((await again.metric(PROVEN)) >= 2)
    await again.process.kill('SIGKILL')
  })

  await step('a store gives its disk space back when too little is free', async () => {
    const again = await pool.addMaster('m1', '--client', rig.socket, '--min-free-disk', '900000GiB')
    await again.process.waitForLog(/deleted the local store.*--min-free-disk/)
    assert.ok(!existsSync(join(m1.dataPath, 'local-store')))
    await grow(1)
    await waitFor("the master's status", WAIT_MS, async () => {
      const { conditions, profile } =
        (await fetchStatus(gateway.url)).masters.find(({ id }) => id === 'm1') ?? {}
      assert.deepEqual([conditions, profile?.source], [['master/local-store'], 'witness'])
      return true
    })
  })

  await step(
    "the feed has no gap, and each frame is byte for byte what the block's witness yields",
    async () => {
      const bodies = await readFeed(pool.feed)
      assert.ok(bodies.every(({ kind }) => kind !== 'rebase'))
      const startBlock = bodies.find((body) => body.kind === 'generation')?.startBlock ?? assert.fail()
      const config = parseChainConfig(JSON.parse(startBlock.chainConfig))
      const client = {
        call: (method, params) => result(rig.twin, method, params),
        request: (method, params) => rpcCall(rig.twin, method, params),
        connected: () => true,
        run: async () => {},
      } as ExecutionClient
      const sources: Frame['source'][] = []
      for (const part of bodies.filter((body) => body.kind === 'framePart')) {
        const { source } = decodeFrame(part.bytes, compress)
        const block = await fetchBlock(client, part.block.hash)
        // geth deletes side chains below the finalized block when it freezes old blocks.
        if (block === undefined && rig.network.chain.every(({ hash }) => hash !== part.block.hash)) continue
        assert.ok(block !== undefined)
        const fetched = await fetchWitness(client, part.block.hash, 'debug_executionWitness')
        assert.ok('witness' in fetched)
        const derived = deriveBlock(
          block,
          config.rulesAt(block.header.number, block.header.timestamp),
          fetched.witness,
        )
        assert.ok('frame' in derived)
        assert.deepEqual(
          Buffer.from(part.bytes),
          Buffer.from(encodeFrame({ ...derived.frame, source }, compress)),
        )
        sources.push(source)
      }
      assert.deepEqual(new Set(sources), new Set(['witness', 'execute']))
    },
  )

  await step('a local store is the only source after an unknown fork whose blocks match', async () => {
    const lie = inConfig({ moonBlock: (rig.network.chain.at(-1)?.number ?? 0) + 1 })
    const overHttp = await startProfileProxy(rig.network.builder, { ...bare, transport: 'http' })
    stack.defer(() => overHttp.stop())
    const forked = await startRpcServer('http', async (call) => {
      const real = await rpcCall(overHttp.url, call.method, call.params)
      return real.error ? real : { result: JSON.parse(lie(JSON.stringify(real.result), call)) }
    })
    stack.defer(() => forked.stop())
    const m2 = await pool.addMaster('m2', '--client', forked.url, ...snapshots)
    await untilLocal(m2)
    await grow(2)
    await waitFor('two matches on the store', WAIT_MS, async () => {
      assert.ok((await m2.metric(PROVEN)) >= 2)
      return (await m2.metric('drover_master_untrusted_rules_matched_blocks')) === 2 || undefined
    })
  })
})

async function readFeed(address: string): Promise<RecordBody[]> {
  const { values } = resolveOptions(feedOptions, { args: [], environment: {} })
  const log = await feedOpener(address, values, { chainId: 0, mayCreate: false })()
  const bodies: RecordBody[] = []
  await readAll(
    log,
    'records',
    (records) => void bodies.push(...records.map(({ bytes }) => decodeRecord(bytes).body)),
  )
  await log.close()
  return bodies
}
