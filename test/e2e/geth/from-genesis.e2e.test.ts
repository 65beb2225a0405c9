/** A real master with `--genesis` is an ordinary master whose local store starts at block 0. */
import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet } from './devnet.ts'

/** Far more than geth keeps states for, and than a master holds in memory above its store. */
const BLOCKS = 1_400
const WAIT_MS = 120_000

test('a master with a genesis file', { ...needs('geth'), timeout: scaled(600_000) }, async (t) => {
  const net = await Devnet.start({ alloc: {} })
  t.after(() => net.stop())
  const node = await net.addNode({ kind: 'ordinary' })
  for (let i = 0; i < BLOCKS; i++) await net.produce()
  const { genesisFile } = net
  const cluster = await startCluster({
    client: node.ipc,
    genesisFile,
    isFromGenesis: true,
    replicas: 1,
  })
  t.after(() => cluster.stop())
  const { master, gateway, operators } = cluster
  const metrics = async (): Promise<string> => (await fetch(`${operators[0]}/metrics`)).text()
  /** Produces a block, and returns how many the running master has then proven, by source. */
  const provenBlocks = async (): Promise<Record<string, number>> => {
    const { number } = await net.produce()
    const isServed = async () => Number(await result(gateway.url, 'eth_blockNumber')) === number || undefined
    await waitFor(`block ${number}`, WAIT_MS, isServed)
    const counts = (await metrics()).matchAll(
      /^drover_master_blocks_proven_total.*source="(\w+)".* ([1-9]\d*)$/gm,
    )
    return Object.fromEntries([...counts].map(([, source, count]) => [source, Number(count)]))
  }

  await t.test('proves blocks whose state the node has pruned', async () => {
    assert.deepEqual(await provenBlocks(), { execute: BLOCKS + 1 })
  })
  await t.test('refills a lost store from the feed', async () => {
    await master.stop()
    rmSync(join(master.args[master.args.indexOf('--datadir') + 1] ?? '', 'local-store'), { recursive: true })
    await master.start()
    await waitFor(
      'the store',
      WAIT_MS,
      async () => /^drover_master_local_proving.* 1$/m.test(await metrics()) || undefined,
    )
    assert.deepEqual(await provenBlocks(), { execute: 1 })
  })
  await t.test('uses witnesses without its store', async (inner) => {
    await master.stop()
    const without = new DroverProcess(...master.args, '--local-proving=off')
    inner.after(() => without.stop())
    await without.start()
    assert.deepEqual(await provenBlocks(), { witness: 1 })
  })
})
