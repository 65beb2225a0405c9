/** A cluster attaches to a node with Lagoon's and Denim's blocks (later-op-node.ts), and follows it without executing. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import type { Json } from '#test/e2e/geth/node.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { subscribe } from '#test/support/subscriber.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { startLaterOpNode } from './later-op-node.ts'

const WAIT_MS = 90_000
const START = 3
const BLOCKS = 12
/** Stores the block number, and logs. */
const CONTRACT = { address: '0x00000000000000000000000000000000000c0de0', code: '0x435f555f5fa0' } as const
/** It gets no code, because its slots would follow geth's timestamps and not those of the stand-in. */
const BEACON_ROOTS = '0x000f3df6d732807ef1319fb7b8bb8522d0beac02'

test("Lagoon's and Denim's blocks are served as the node has them", {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async () => {
  await using stack = new AsyncDisposableStack()
  const user = new Wallet('later forks')
  const alloc = {
    ...fund(user),
    [CONTRACT.address]: { balance: '0x0', code: CONTRACT.code },
    [BEACON_ROOTS]: { balance: '0x1' },
  }
  const net = stack.adopt(await Devnet.start({ alloc }), (one) => one.stop())
  const geth = net.nodes[0] ?? assert.fail()
  const node = stack.adopt(await startLaterOpNode(geth), (one) => one.stop())
  const growTo = async (number: number): Promise<void> => {
    while (node.blocks.length <= number) {
      await net.produce({
        txs: [
          await user.sign({ to: CONTRACT.address, gas: 100_000n }),
          await user.sign({ to: CONTRACT.address, gas: 100_000n }),
        ],
      })
      await node.add()
    }
  }
  await growTo(START)
  const cluster = await startCluster({
    client: node.url,
    genesisFile: net.genesisFile,
    replicas: 1,
    replicaOptions: ['--verify', 'strict'],
  })
  stack.defer(cluster.stop)
  const { url } = cluster.gateway
  const replica = cluster.replicas[0]?.url ?? assert.fail()
  const untilServed = (number: number) =>
    waitFor(
      `block ${number}`,
      WAIT_MS,
      async () => Number(await result(url, 'eth_blockNumber')) === number || undefined,
    ).catch((error: unknown) => assert.fail(`${error}\n${cluster.master.log}`))
  await untilServed(START)
  const subscriber = stack.adopt(await subscribe(url), (one) => one.close())
  for (let number = START + 1; number <= BLOCKS; number++) {
    await growTo(number)
    await untilServed(number)
  }

  const followed = node.blocks.slice(START + 1)
  assert.equal(
    followed.filter(({ header }) => header['timestamp'] === node.blocks[6]?.header['timestamp']).length,
    5,
  )
  for (const { header, block, receipts, raw, rawReceipts } of followed) {
    const at = header['number']
    const expected: readonly (readonly [unknown, string, ...unknown[]])[] = [
      [header, 'eth_getHeaderByNumber', at],
      [block, 'eth_getBlockByNumber', at, true],
      [receipts, 'eth_getBlockReceipts', at],
      [raw, 'debug_getRawBlock', at],
      [rawReceipts, 'debug_getRawReceipts', at],
      [
        await geth.rpc('eth_getStorageAt', CONTRACT.address, '0x0', at),
        'eth_getStorageAt',
        CONTRACT.address,
        '0x0',
        at,
      ],
      ...block.transactions.flatMap((one, i) => [
        [one, 'eth_getTransactionByHash', one['hash']] as const,
        [receipts[i], 'eth_getTransactionReceipt', one['hash']] as const,
      ]),
    ]
    for (const [value, method, ...params] of expected)
      assert.deepEqual(await result(replica, method, params), value, `${method} at ${at}`)
  }
  const logs = followed.flatMap(({ receipts }) => receipts.flatMap((receipt) => receipt['logs'] as Json[]))
  assert.deepEqual(await result(replica, 'eth_getLogs', [{ fromBlock: followed[0]?.header['number'] }]), logs)
  assert.equal(logs.length, 2 * followed.length)
  const events = {
    newHeads: followed.map(({ header }) =>
      'timestampMs' in header ? header : { ...header, blockAccessListHash: null, slotNumber: null },
    ),
    logs,
    transactionReceipts: followed.map(({ receipts }) => receipts),
  }
  const count = (all: object): number => Object.values(all).flat().length
  await waitFor(
    'all notifications',
    WAIT_MS,
    async () => count(subscriber.events) >= count(events) || undefined,
  )
  assert.deepEqual(subscriber.events, events)

  const readNumber = { data: '0x435f5260205ff3' }
  assert.equal(Number(await result(url, 'eth_call', [readNumber, 'latest'])), BLOCKS)
  assert.match(
    (await DroverProcess.run('status', '--gateway', url)).output,
    /^Healthy.*runs without rules from its fork base\.denimTime/s,
  )
})
