import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { concat, keccak256, pad, toRlp } from 'viem'
import { borConfig } from '#ethereum/chain/testing/other-configs.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { startSimulatedBor } from './simulated-bor.ts'

const RECEIVER = '0x0000000000000000000000000000000000001001'
const user = new Wallet('bor user')
const producer = new Wallet('bor producer')
const GENESIS = JSON.stringify({
  config: borConfig(DEVNET_CHAIN_ID, {
    madhugiriBlock: 3,
    lisovoBlock: 3,
    burntContract: { 0: pad('0xdead', { size: 20 }) },
  }),
  difficulty: 1,
  gasLimit: 45_000_000,
  // The receiver counts its calls, and logs CALLER and ORIGIN.
  alloc: { ...fund(user), [RECEIVER]: { code: '0x5f546001015f5532335f5fa2' } },
})
const STATE_SYNC = concat([
  '0x7f',
  toRlp((['0x01', '0x02'] as const).map((id) => [id, user.address, '0xabcd', pad(id)] as const)),
])

test('a cluster attached to a simulated bor serves fee logs and state syncs, and forwards bor_ methods', async (t) => {
  const bor = await startSimulatedBor(GENESIS, producer)
  const dir = mkdtempSync(join(tmpdir(), 'drover-bor-'))
  t.after(bor.stop)
  t.after(() => rmSync(dir, { recursive: true }))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, GENESIS)
  for (let number = 1; number <= 79; number++) await bor.produce([])
  const cluster = await startCluster({
    client: bor.url,
    genesisFile,
    replicas: 1,
    replicaOptions: ['--verify', 'strict', '--block-history', 'all'],
  })
  t.after(cluster.stop)
  const { url } = cluster.gateway
  const replica = cluster.replicas[0]?.url ?? ''
  // Ask the replica, because the gateway serves the node's head while the master catches up.
  const serves = (number: number) =>
    waitFor(
      `block ${number}`,
      120_000,
      async () =>
        Number(await result(replica, 'eth_blockNumber').catch(String)) === number ||
        assert.fail(`${cluster.master.log}${cluster.replicas[0]?.process.log}`),
    )
  await serves(79) // otherwise the cluster could start at a later block and never execute these
  for (let number = 80; number <= 96; number++)
    await bor.produce([
      await user.sign({ to: pad('0xaa', { size: 20 }), value: 1n, tip: 3n }),
      ...(number === 80 ? [STATE_SYNC] : []),
    ])
  await serves(96)

  const request = (method: string, ...params: unknown[]) => result(replica, method, params)
  assert.equal(Number(await request('eth_getBalance', producer.address, 'latest')), 17 * 21_000 * 3)
  assert.equal(Number(await request('eth_getStorageAt', RECEIVER, '0x0', 'latest')), 2)
  const fees = {
    fromBlock: '0x50',
    address: pad('0x1010', { size: 20 }),
    topics: [null, null, null, pad(producer.address)],
  }
  assert.equal(((await request('eth_getLogs', fees)) as unknown[]).length, 17)
  const hash = keccak256(STATE_SYNC)
  const zero = pad('0x', { size: 20 })
  assert.partialDeepStrictEqual(await request('eth_getTransactionByHash', hash), {
    type: '0x7f',
    from: zero,
    to: zero,
    input: '0x',
  })
  const topics = [pad('0xfffffffffffffffffffffffffffffffffffffffe'), pad('0x')]
  assert.partialDeepStrictEqual(await request('eth_getTransactionReceipt', hash), {
    status: '0x1',
    gasUsed: '0x0',
    cumulativeGasUsed: '0x5208',
    effectiveGasPrice: '0x0',
    contractAddress: null,
    logs: [
      { logIndex: '0x2', topics },
      { logIndex: '0x3', topics },
    ],
  })
  assert.equal(
    await waitFor('a master', 60_000, () => result(url, 'bor_getAuthor', ['0x10'])),
    producer.address,
  )
  await waitFor(
    'the end of --block-history',
    60_000,
    () => /backfill cannot go past.*block="2 /.exec(cluster.replicas[0]?.process.log ?? '') ?? undefined,
  )
  assert.deepEqual(await request('eth_getBlockReceipts', '0x3'), [])
})
