/**
 * Forks outlive the 128 blocks whose states geth keeps. anvil forks each endpoint, the chain grows, and the forks then
 * read keys that they have never read, which must equal an archive node's. All options have their defaults.
 *
 * The endpoints are `drover dev`, a replica that has no copy of the state behind a gateway of its own, and at full
 * size the cluster of the file that `drover init` writes.
 */
import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { Anvil } from '#test/support/anvil.ts'
import { type AttachedCluster, startAttached } from '#test/support/attached-cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { createWorld } from './attached/world.ts'
import { type BuiltBlock, type Hex, toHex } from './devnet.ts'
import { Network } from './network.ts'
import { callData, fund, Wallet } from './wallet.ts'

const BLOCKS = sized(140, 5_000)
const FINALITY_LAG = 8
/** The chain waits for the endpoints this often, so that no master needs a state that geth has dropped. */
const PACE_BLOCKS = 40
/** Blocks that change state, for each of the first keys of the world. */
const CHANGES = 10
const WAIT_MS = 120_000
/** Each storage contract has 50 slots, which is more than a replica fetches singly for a recent block. */
const world = createWorld({ accounts: 100, slots: 5_100 })
const payer = new Wallet('payer')

test('an anvil fork reads new keys long after geth has dropped its state', {
  ...needs('geth', 'anvil'),
  timeout: scaled(sized(400_000, 1_800_000)),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const { path: dir } = stack.use(mkdtempDisposableSync(join(tmpdir(), 'drover-forks-')))
  const pending: Hex[] = []
  const network = await startNetwork(pending)
  stack.defer(() => network.stop())
  const { node } = network.clients[0] ?? assert.fail()
  const grow = async (urls: readonly string[], blocks: number): Promise<void> => {
    for (let i = 1; i <= blocks; i++) {
      await network.block()
      if (i % PACE_BLOCKS === 0 || i === blocks) await waitForHead([node.http, ...urls], network.chain.length)
    }
  }
  await grow([], 2 * FINALITY_LAG)

  const dev = await startAttached({
    client: `ipc:${node.ipc}`,
    isRight: async (url) => (await fetch(`${url}/ready`)).ok,
    firstResponseMsMax: WAIT_MS,
  })
  stack.defer(dev.stop)
  const endpoints = {
    'drover dev': dev.url,
    'a replica without the state': await startOnDemand(dev, dir, stack),
    ...(sized(false, true) && { 'the cluster file': await startFromFile(node.ipc, dir, stack) }),
  }
  const urls = Object.values(endpoints)
  await waitForHead(urls, network.chain.length) // so that every feed starts at the same block
  await grow(urls, 1)
  const forkBlock = network.chain.at(-1) ?? assert.fail()
  const forkOf = async (url: string): Promise<Anvil> => {
    // Without retries, because Hardhat makes none.
    const anvil = await Anvil.plain('--fork-url', url, '--retries', '0', '--no-storage-caching')
    stack.defer(() => anvil.stop())
    assert.equal(await anvil.headNumber(), forkBlock.number)
    return anvil
  }
  const forks = await Promise.all(urls.map(forkOf))
  const atGeth = await forkOf(node.http)

  for (let i = 0; i < CHANGES; i++) {
    pending.push(await payer.sign({ to: world.holder(i), value: 1n }))
    pending.push(await payer.sign({ to: world.holder(world.holders + i), value: 1n }))
    pending.push(await payer.call('Burner', world.storageContract(i), 'store', [0n, 2n, BigInt(100 * i)]))
    await grow(urls, BLOCKS / CHANGES)
  }
  await assert.rejects(atGeth.rpc('eth_getBalance', world.holder(99), 'latest'), /historical state/)

  const archive = network.builder.http
  for (const [i, [name, url]] of Object.entries(endpoints).entries()) {
    await t.test(`${name}: the fork reads changed and unchanged keys`, async () => {
      for (const [method, ...params] of [0, 5, 20].flatMap(forkReads))
        assert.deepEqual(
          await forks[i]?.rpc(method, ...params, 'latest'),
          await result(archive, method, [...params, toHex(forkBlock.number)]),
          `${method} ${JSON.stringify(params)}`,
        )
    })
    await t.test(`${name}: every read of state succeeds at once, by number and by hash`, async () => {
      const selectors = [toHex(forkBlock.number), { blockHash: forkBlock.hash }]
      const calls = selectors.flatMap((at, k) =>
        directReads(30 + 10 * k).map(([method, first, ...rest]): Read => {
          const isTrace = method === 'debug_traceCall'
          return isTrace ? [method, first, at, ...rest] : [method, first, ...rest, at]
        }),
      )
      // The feed starts at the finalized block, of which replicas have only the header.
      calls.push(['eth_getBalance', world.holder(60), toHex(FINALITY_LAG)])
      for (const [method, ...params] of calls) {
        const { result: found, error } = await rpcCall(url, method, params)
        assert.deepEqual(
          error ?? found,
          await result(archive, method, params),
          `${method} ${JSON.stringify(params)}`,
        )
      }
    })
    await t.test(`${name}: so do the methods that geth lacks`, async () => {
      const at = toHex(forkBlock.number)
      const address = world.storageContract(50)
      const call = sumOfSlots(51, 50)
      assert.deepEqual(await result(url, 'eth_getAccountInfo', [address, at]), {
        balance: await result(archive, 'eth_getBalance', [address, at]),
        nonce: await result(archive, 'eth_getTransactionCount', [address, at]),
        code: await result(archive, 'eth_getCode', [address, at]),
      })
      assert.deepEqual(await result(url, 'eth_callMany', [[{ transactions: [call] }], { blockNumber: at }]), [
        [{ value: await result(archive, 'eth_call', [call, at]) }],
      ])
    })
  }
  await t.test('a restart of all replicas keeps the history', FULL_SIZE_ONLY, async () => {
    await Promise.all([dev.kill('r1'), dev.kill('r2')])
    await grow(urls, 1)
    const holder = world.holder(CHANGES - 1)
    assert.equal(
      BigInt((await forks[0]?.rpc<string>('eth_getBalance', holder, 'latest')) ?? 0),
      BigInt(world.alloc[holder]?.balance ?? 1),
    )
  })
})

type Read = [method: string, ...params: unknown[]]

/** Reads of keys that later blocks change if `i` is below `CHANGES`. */
function forkReads(i: number): Read[] {
  return [
    ['eth_getBalance', world.holder(i)],
    ['eth_getBalance', world.holder(world.holders + i)],
    ['eth_getCode', world.storageContract(i)],
    ['eth_getStorageAt', world.storageContract(i), world.storageSlot(1)],
    ['eth_call', sumOfSlots(i, 4)],
  ]
}

/** Each call reads keys that no other one has read. */
function directReads(i: number): Read[] {
  return [
    ['eth_getBalance', world.holder(i)],
    ['eth_getTransactionCount', world.storageContract(i)],
    ['eth_getCode', world.storageContract(i + 1)],
    ['eth_getStorageAt', world.storageContract(i + 2), world.storageSlot(7)],
    [
      'eth_getStorageValues',
      { [world.storageContract(i + 3)]: [world.storageSlot(1), world.storageSlot(2)] },
    ],
    ['eth_call', sumOfSlots(i + 4, world.slotsEach)],
    ['eth_estimateGas', sumOfSlots(i + 5, world.slotsEach)],
    ['eth_createAccessList', sumOfSlots(i + 6, world.slotsEach)],
    ['debug_traceCall', sumOfSlots(i + 7, world.slotsEach), { tracer: 'callTracer' }],
  ]
}

function sumOfSlots(i: number, count: number) {
  return {
    from: payer.address,
    to: world.storageContract(i),
    data: callData('Burner', 'sloadLoop', [0n, BigInt(count)]),
  }
}

/** Starts a geth on default flags, and an archive that builds its blocks with the `pending` transactions. */
function startNetwork(pending: Hex[]): Promise<Network> {
  const chain: BuiltBlock[] = []
  return Network.start({
    clients: 1,
    kind: 'ordinary',
    blockTimeMs: 1_000,
    scenario: {
      alloc: { ...world.alloc, ...fund(payer) },
      chain,
      async block(producer) {
        const finalized = chain.at(-FINALITY_LAG)?.hash
        const block = await producer.produce({ txs: pending.splice(0), safe: finalized, finalized })
        chain.push(block)
        return block
      },
      reorg: () => Promise.reject(new Error('this chain has no reorgs')),
    },
  })
}

async function waitForHead(urls: readonly string[], number: number): Promise<void> {
  for (const url of urls)
    await waitFor(
      `block ${number} at ${url}`,
      WAIT_MS,
      async () => Number(await result(url, 'eth_blockNumber')) >= number || undefined,
    )
}

/** Adds a replica that fetches state only on demand, and returns the URL of a gateway that has no other. */
async function startOnDemand(
  dev: AttachedCluster,
  dir: string,
  stack: AsyncDisposableStack,
): Promise<string> {
  const link = `unix:${join(dir, 'link')}`
  const port = await freePort()
  const masters = ['--masters', dev.addressesOf('master'), dev.secretArg]
  const processes = [
    new DroverProcess(
      'replica',
      ...['--feed', dev.addressesOf('feed'), '--datadir', join(dir, 'store'), ...masters],
      ...['--listen', link, '--port', '0'],
    ),
    new DroverProcess('gateway', '--replicas', link, '--port', String(port), ...masters),
  ]
  for (const one of processes) stack.defer(() => one.stop())
  await Promise.all(processes.map((one) => one.start(WAIT_MS)))
  return `http://127.0.0.1:${port}`
}

async function startFromFile(socket: string, dir: string, stack: AsyncDisposableStack): Promise<string> {
  const host = `127.${randomInt(1, 255)}.${randomInt(255)}.1`
  const { code, output } = await DroverProcess.run(
    ...['init', '--dir', join(dir, 'etc'), '--datadir', join(dir, 'data')],
    ...['--client', socket, '--machines', `n1=${host}`],
  )
  assert.equal(code, 0, output)
  const machine = new DroverProcess('run', '--config', join(dir, 'etc', 'drover.yaml'), '--machine', 'n1')
  stack.defer(async () => void (await machine.kill('SIGINT')))
  await machine.start(WAIT_MS)
  return `http://${host}:8545`
}
