/**
 * A cluster without rules is stopped for more blocks than geth keeps states, and a reorg removes its head meanwhile.
 * It must keep its blocks and logs and, if a member has a trie, fetch only the state that has changed.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { feedOpener } from '#service/runtime/feed.ts'
import { readAll } from '#service/feed/read-all.ts'
import { withFeed } from '#test/e2e/cluster/published.ts'
import { type Pool, type PoolMember, startPool, untilStateSynced } from '#test/e2e/geth/attached/pool.ts'
import { createWorld, type World } from '#test/e2e/geth/attached/world.ts'
import { type BuiltBlock, DEVNET_CHAIN_ID, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { WITHOUT_RULES } from '#test/e2e/geth/dishonest/world.ts'
import { Network } from '#test/e2e/geth/network.ts'
import type { Scenario } from '#test/e2e/geth/scenario.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { waitFor } from '#test/support/wait.ts'

const GAP_BLOCKS = 300
const FINALITY_LAG = 8
const WAIT_MS = 240_000
const FAST = ['--sync-duty-cycle', '100']
/** The system contracts write this many new slots in each block. */
const SYSTEM_SLOTS = 3
/** Creates a contract whose code is the block's number, and whose slot 0 is 1. */
const INIT_CODE = '0x60015f55435f5260205ff3'

export interface GapOptions {
  /** Accounts and slots in the genesis. From 120,000 on, a hundredth of them change in the gap. */
  readonly keys: number
  readonly trie: 'master' | 'replica' | 'none'
  readonly log?: (line: string) => void
}

/**
 * Runs the trial, and returns the accounts and slots in all frames since the stop.
 *
 * @throws if a check fails
 */
export async function runGapTrial({
  keys,
  trie,
  log,
}: GapOptions): Promise<{ readonly fetchedKeys: number }> {
  await using stack = new AsyncDisposableStack()
  const world = createWorld({ accounts: keys / 4, slots: (3 * keys) / 4 })
  const metricsPort = await freePort()
  const network = await Network.start({
    clients: 1,
    kind: 'ordinary',
    clientArgs: [
      ...['--http.api', 'eth,net,web3,debug,admin'],
      ...['--metrics', '--metrics.addr', '127.0.0.1', '--metrics.port', `${metricsPort}`],
    ],
    blockTimeMs: 450,
    scenario: createScenario(world, Math.max(1, Math.ceil(keys / 100 / GAP_BLOCKS) - SYSTEM_SLOTS)),
  })
  stack.defer(() => network.stop())
  const node = network.clients[0] ?? assert.fail()
  const twin = network.builder.http
  const grow = async (blocks: number): Promise<void> => {
    for (let i = 0; i < blocks; i++) await network.block()
    await waitFor('the node to import all blocks', WAIT_MS, () => node.isUpToDate || undefined)
  }
  const untilAtHead = ({ url }: PoolMember): Promise<unknown> =>
    waitFor(
      'the head',
      WAIT_MS,
      async () => Number(await result(url, 'eth_blockNumber', [])) === network.chain.length || undefined,
    )
  await grow(2 * FINALITY_LAG)
  const proxy = await startRpcServer('http', async (call) => {
    const real = await rpcCall(node.node.http, call.method, call.params)
    return real.error ? real : { result: JSON.parse(WITHOUT_RULES(JSON.stringify(real.result), call)) }
  })
  stack.defer(() => proxy.stop())
  const pool = await startPool(
    proxy.url,
    () => ['--local-proving', trie === 'master' ? 'auto' : 'off', ...FAST],
    'gossip',
  )
  stack.defer(pool.stop)
  try {
    const { master } = pool
    const replica = await pool.replica(
      'r1',
      '--state=sync',
      ...FAST,
      ...(trie === 'replica' ? ['--trie'] : []),
    )
    await untilStateSynced(replica)
    const members = { master, replica, none: undefined }
    await waitFor(
      'the trie',
      WAIT_MS,
      () => (members[trie]?.process.log.includes('state trie complete') ?? true) || undefined,
    )
    const old = network.chain.length
    await grow(4)
    await untilAtHead(replica)
    const rangeBytes = await servedRangeBytes(metricsPort)
    assert.ok(rangeBytes > 0, "geth's metrics must show the first copy")

    await Promise.all([master, replica].map(({ process }) => process.kill('SIGTERM')))
    log?.(`gap: the cluster has stopped at block ${network.chain.length}`)
    await network.reorg(2)
    await grow(GAP_BLOCKS)
    log?.(`gap: it starts again at block ${network.chain.length}`)
    network.begin()
    await Promise.all([master, replica].map(({ process }) => process.start()))
    if (trie !== 'none') {
      await waitFor(
        'healing',
        WAIT_MS,
        async () => (await master.metric('drover_master_healed_keys_total')) > 0 || undefined,
      )
      await master.process.kill('SIGKILL')
      await master.process.start()
    }
    await untilAtHead(replica)
    await network.quiet()
    await untilAtHead(replica)

    log?.(`gap: it has reached block ${network.chain.length}`)
    // A replica forwards nothing, so these responses come from its store.
    const expectSame = async (method: string, ...params: unknown[]): Promise<void> =>
      assert.deepEqual(await result(replica.url, method, params), await result(twin, method, params))
    const range = { fromBlock: toHex(old), toBlock: 'latest' }
    await waitFor('the missing blocks', WAIT_MS, () => result(replica.url, 'eth_getLogs', [range]))
    await expectSame('eth_getLogs', range)
    await expectSame('eth_getLogs', { ...range, address: world.token })
    for (let number = old; number <= network.chain.length; number++)
      await expectSame('eth_getBlockByNumber', toHex(number), true)
    const supplyAt = (number: number) => [world.token, '0x2', toHex(number)]
    for (let number = old; number <= network.chain.length; number++) {
      const { error } = await rpcCall(replica.url, 'eth_getStorageAt', supplyAt(number))
      const isRequired = number === network.chain.length || (number === old && trie !== 'none')
      if (error === undefined || isRequired) await expectSame('eth_getStorageAt', ...supplyAt(number))
    }
    if (trie === 'none') return { fetchedKeys: keys }
    const inGap = toHex(old + GAP_BLOCKS / 2)
    for (const [method, ...params] of [
      ['eth_getBalance', world.token, inGap],
      ['eth_getTransactionCount', world.token, inGap],
      ['eth_getCode', world.token, inGap],
      ['eth_getProof', world.token, [], inGap],
      ['drover_getBlockDelta', inGap],
    ] as const)
      assert.match(
        (await rpcCall(replica.url, method, params)).error?.message ?? method,
        /not available|state trie/,
      )

    assert.equal(
      await servedRangeBytes(metricsPort),
      rangeBytes,
      'the node must serve no range of the state again',
    )
    await replica.process.kill('SIGTERM')
    const { output } = await DroverProcess.run('check', '--datadir', replica.dataPath)
    assert.match(output, new RegExp(`state root ${String(network.chain.at(-1)?.payload['stateRoot'])}`))
    return { fetchedKeys: await publishedKeys(pool, old) }
  } catch (cause) {
    throw new Error(`${String(cause)}\n${pool.logs()}`, { cause })
  }
}

/** Each block mints tokens for other holders. One in fifty also creates a contract, and clears a slot. */
function createScenario(world: World, mints: number): Scenario {
  const payer = new Wallet('payer')
  const chain: BuiltBlock[] = []
  const nonces: number[] = []
  let holder = 0
  const block: Scenario['block'] = async (on) => {
    nonces.push(payer.nonce)
    const txs: Hex[] = []
    for (let i = 0; i < mints; i++)
      txs.push(await payer.call('Token', world.token, 'mint', [world.holder(holder++), 1n]))
    if (chain.length % 50 === 0) {
      txs.push(await payer.sign({ data: INIT_CODE, gas: 200_000n }))
      txs.push(await payer.call('Burner', world.storageContract(chain.length / 50), 'store', [0n, 1n, 0n]))
    }
    const parent = chain.at(-1)?.hash
    const finalized = chain.at(-FINALITY_LAG)?.hash
    const built = await on.produce({ txs, safe: finalized, finalized, ...(parent && { parent }) })
    chain.push(built)
    return built
  }
  return {
    alloc: { ...world.alloc, ...fund(payer) },
    chain,
    block,
    async reorg(on, depth) {
      chain.splice(-depth)
      payer.nonce = nonces.splice(-depth)[0] ?? assert.fail()
      for (let i = 0; i <= depth; i++) await block(on)
    },
  }
}

/** Returns the bytes that geth has sent in snap/1's AccountRange and StorageRanges. */
async function servedRangeBytes(port: number): Promise<number> {
  const metrics = (await (await fetch(`http://127.0.0.1:${port}/debug/metrics`)).json()) as Record<
    string,
    number
  >
  return Object.entries(metrics).reduce(
    (sum, [name, value]) => sum + (/^p2p\/egress\/snap\/1\/0x0?[13]\.count$/.test(name) ? value : 0),
    0,
  )
}

/** Counts the accounts and slots in the frames above a block, which must all be without rules. */
async function publishedKeys({ feed }: Pool, above: number): Promise<number> {
  const openFeed = feedOpener(feed, NO_SECURITY, { chainId: DEVNET_CHAIN_ID, mayCreate: false })
  const compress = createZstd()
  let keys = 0
  await withFeed({ openFeed }, (log) =>
    readAll(log, 'records', (records) => {
      for (const { body } of records.map(({ bytes }) => decodeRecord(bytes))) {
        assert.notEqual(body.kind, 'rebase')
        if (body.kind !== 'framePart' || body.block.number <= above) continue
        const { delta, withoutRules } = decodeFrame(body.bytes, compress)
        assert.ok(withoutRules)
        keys += delta.accounts.count + delta.slots.count
      }
    }),
  )
  return keys
}
