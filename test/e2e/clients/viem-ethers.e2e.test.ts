/**
 * Real client libraries through the gateway: deploy a contract, wait for it, read from it, watch an event.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import {
  Contract,
  ContractFactory,
  type JsonRpcApiProvider,
  type Filter,
  JsonRpcProvider,
  NonceManager,
  Wallet,
  WebSocketProvider,
} from 'ethers'
import {
  type Abi,
  createPublicClient,
  createWalletClient,
  defineChain,
  type Hex,
  http,
  type Transport,
  webSocket,
} from 'viem'
import { privateKeyToAccount } from 'viem/accounts'
import { DEV_ACCOUNTS, DEV_CHAIN_ID, devGenesis } from '#cli/dev/genesis.ts'
import token from '#cli/dev/token.json' with { type: 'json' }
import { Anvil } from '#test/support/anvil.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

/** anvil's well-known first and second keys. */
const KEYS: readonly Hex[] = [
  '0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80',
  '0x59c6995e998f97a5a0044966f0945389dc9e86dae88c7a8412f4603b6b78690d',
]
const [, , holder] = DEV_ACCOUNTS
const abi = token.abi as Abi
const bytecode = token.bytecode as Hex
const EVENT_TIMEOUT_MS = 60_000

interface Transfer {
  readonly args: { readonly value: bigint }
}

async function withCluster(run: (url: string, anvil: Anvil) => Promise<void>): Promise<void> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-clients-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const anvil = await Anvil.start(genesisFile, '--block-time', '0.3')
  let cluster: Cluster | undefined
  try {
    cluster = await startCluster({ client: anvil.webSocket, genesisFile, isFromGenesis: true, replicas: 2 })
    await untilLinked(cluster.gateway.url)
    await run(cluster.gateway.url, anvil)
  } finally {
    await cluster?.stop()
    await anvil.stop()
    rmSync(dir, { recursive: true, force: true })
  }
}

/**
 * ethers reads a new watcher's first block apart from the blocks that it polls. On a slow machine that may be ahead of
 * them, and it then asks for a range that ends before it begins, which geth refuses too.
 */
class PollingProvider extends JsonRpcProvider {
  override getLogs(filter: Filter) {
    return Number(filter.fromBlock) > Number(filter.toBlock) ? Promise.resolve([]) : super.getLogs(filter)
  }
}

test('viem and ethers work through the gateway', {
  ...needs('anvil'),
  timeout: scaled(1_200_000),
}, async (t) => {
  await withCluster(async (url) => {
    const socketUrl = url.replace('http', 'ws')
    const what = 'deploys, waits, reads back, watches an event'
    await t.test(`viem over HTTP: ${what}`, () => useViem(url, http(url)))
    await t.test(`viem over a WebSocket: ${what}`, async () => {
      const transport = webSocket(socketUrl)
      await useViem(url, transport)
      ;(await transport({}).value?.getRpcClient())?.close()
    })
    // With its cache, ethers itself can move the head back (findings/ethers-cache-moves-the-head-back.sh).
    const uncached = { cacheTimeout: -1 }
    const polling = { ...uncached, staticNetwork: true, polling: true, pollingInterval: 50 }
    await t.test(`ethers over HTTP: ${what}`, () =>
      useEthers(new PollingProvider(url, DEV_CHAIN_ID, polling), { mayRepeat: true }),
    )
    await t.test(`ethers over HTTP with a filter, its default: ${what}`, () =>
      useEthers(new JsonRpcProvider(url, DEV_CHAIN_ID, { ...polling, polling: false })),
    )
    await t.test(`ethers over a WebSocket: ${what}`, () =>
      useEthers(new WebSocketProvider(socketUrl, undefined, uncached)),
    )
  })
})

/**
 * Mints 1,000 tokens, transfers 7, and checks that the watcher receives both events. Neither library reports
 * when its watcher has started, so empty mints are sent first until one is received.
 *
 * @returns the total number of events
 */
async function mintAndTransfer(
  write: (name: string, args: readonly unknown[]) => Promise<void>,
  owner: string,
  received: readonly unknown[],
): Promise<number> {
  let empty = 0
  for (const end = performance.now() + scaled(EVENT_TIMEOUT_MS); received.length === 0; empty++) {
    assert.ok(performance.now() < end, 'the watcher did not start')
    await write('mint', [owner, 0n])
  }
  await write('mint', [owner, 1_000n])
  await write('transfer', [holder, 7n])
  await waitFor('the event of the transfer', EVENT_TIMEOUT_MS, () => received.find((value) => value === 7n))
  assert.deepEqual(
    received.filter((value) => value !== 0n),
    [1_000n, 7n],
  )
  return empty + 2
}

async function useViem(url: string, transport: Transport): Promise<void> {
  const chain = defineChain({
    id: DEV_CHAIN_ID,
    name: 'dev',
    nativeCurrency: { name: 'Ether', symbol: 'ETH', decimals: 18 },
    rpcUrls: { default: { http: [url] } },
  })
  const account = privateKeyToAccount(KEYS[0] as Hex)
  const reader = createPublicClient({ chain, transport, pollingInterval: 50 })
  const wallet = createWalletClient({ chain, transport, account })

  const deployed = await reader.waitForTransactionReceipt({
    hash: await wallet.deployContract({ abi, bytecode }),
  })
  const address = deployed.contractAddress
  assert.ok(address)
  assert.ok(((await reader.getCode({ address })) ?? '0x').length > 100)

  const received: unknown[] = []
  const stop = reader.watchContractEvent({
    address,
    abi,
    eventName: 'Transfer',
    pollingInterval: 50,
    // One poll may return the logs of several blocks.
    onLogs: (logs) => received.push(...logs.map((log) => (log as unknown as Transfer).args.value)),
    onError: (error) => received.push(error),
  })
  const write = async (functionName: string, args: readonly unknown[]): Promise<void> => {
    const receipt = await reader.waitForTransactionReceipt({
      hash: await wallet.writeContract({ address, abi, functionName, args }),
    })
    assert.equal(receipt.status, 'success')
  }
  const count = await mintAndTransfer(write, account.address, received).finally(stop)
  assert.equal(await reader.readContract({ address, abi, functionName: 'balanceOf', args: [holder] }), 7n)
  assert.equal(
    await reader.readContract({ address, abi, functionName: 'balanceOf', args: [account.address] }),
    993n,
  )

  const receipt = await wallet.sendTransactionSync({ to: holder, value: 1n })
  assert.equal(receipt.status, 'success')
  assert.ok((await reader.getBlockNumber({ cacheTime: 0 })) >= receipt.blockNumber, 'its block is served')

  const events = await reader.getContractEvents({ address, abi, eventName: 'Transfer', fromBlock: 0n })
  assert.equal(events.length, count)
  await assert.rejects(
    reader.simulateContract({ address, abi, functionName: 'transfer', args: [holder, 10n ** 30n], account }),
    /balance/,
    'a revert comes with its reason',
  )
  assert.ok(
    (await reader.estimateContractGas({
      address,
      abi,
      functionName: 'transfer',
      args: [holder, 1n],
      account,
    })) > 21_000n,
  )
  const history = await reader.getFeeHistory({ blockCount: 3, rewardPercentiles: [50] })
  assert.equal(history.baseFeePerGas.length, history.gasUsedRatio.length + 1)
  assert.equal(
    await reader.getTransactionCount({ address: account.address, blockTag: 'pending' }),
    await reader.getTransactionCount({ address: account.address }),
  )
}

/** @param mayRepeat ethers polls overlapping ranges if two blocks come between its polls (docs/develop/consistency.md) */
async function useEthers(provider: JsonRpcApiProvider, { mayRepeat = false } = {}): Promise<void> {
  try {
    const wallet = new NonceManager(new Wallet(KEYS[1] as string, provider))
    const from = await wallet.getAddress()
    const deployed = await new ContractFactory(token.abi, token.bytecode, wallet).deploy()
    await deployed.waitForDeployment()
    const contract = new Contract(await deployed.getAddress(), token.abi, wallet)
    const method = (name: string) => contract.getFunction(name)

    const received: unknown[] = []
    await contract.on('Transfer', (_from: string, _to: string, value: bigint) => {
      if (!mayRepeat || !received.includes(value)) received.push(value)
    })
    const write = async (name: string, args: readonly unknown[]): Promise<void> =>
      assert.equal((await (await method(name)(...args)).wait()).status, 1)
    const count = await mintAndTransfer(write, from, received)
    await contract.removeAllListeners()
    assert.equal(await method('balanceOf')(holder), 7n)
    assert.equal((await contract.queryFilter('Transfer', 0)).length, count)
    await assert.rejects(method('transfer').staticCall(holder, 10n ** 30n), /balance/)
    const before = await provider.getBlockNumber()
    assert.ok(
      ((await provider.getBlock('latest'))?.number ?? -1) >= before,
      'the head must never move backwards',
    )
  } finally {
    provider.destroy()
  }
}
