/**
 * Stalls a cluster that is attached to geth, with real signals. A proxy on geth's socket counts the forwarded calls
 * in flight, and can delay them.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { createMixedChain } from '#test/e2e/geth/mixed-chain.ts'
import { startCluster, UNCACHED } from '#test/support/cluster.ts'
import { post, result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { waitFor } from '#test/support/wait.ts'

const CAP = 8
const WAIT_MS = 60_000
/** The master never calls this for itself. */
const COUNTED = /^eth_getTransactionReceipt$/

type Call = readonly [method: string, params: readonly unknown[]]
interface Block {
  readonly number: string
  readonly hash: string
  readonly miner: string
  readonly transactions: readonly string[]
}

test('a cluster beside geth rides out bursts and stalls', needs('geth'), async (t) => {
  await using stack = new AsyncDisposableStack()
  const mixed = createMixedChain(1, { hasBlobs: false })
  const net = stack.adopt(await Devnet.start({ alloc: mixed.alloc }), (it) => it.stop())
  const geth = await net.addNode({ kind: 'ordinary' })
  const latest = async () => (await geth.rpc('eth_getBlockByNumber', 'latest', false)) as Block
  await mixed.block(net)
  const old = await latest()
  for (let i = 0; i < 12; i++) await mixed.blockOf(net, [])
  const proxy = stack.use(await startProxy(geth.ipc))
  const cluster = stack.adopt(
    await startCluster({
      client: `ipc:${proxy.path}`,
      genesisFile: net.genesisFile,
      masterOptions: () => ['--max-forwarded-calls', String(CAP), '--client-timeout', '1s'],
      ...UNCACHED,
    }),
    (it) => it.stop(),
  )
  const { url } = cluster.gateway
  const replicas = cluster.replicas.map(({ process }) => process)
  await untilLinked(url)
  await mixed.block(net)
  const served = await latest()
  await waitFor(
    'the head',
    WAIT_MS,
    async () => (await result(url, 'eth_blockNumber')) === served.number || undefined,
  )

  /** Sends ten light reads a second while `disturb` runs, and returns who served them. */
  const readDuring = async (disturb: () => Promise<void>): Promise<(string | null)[]> => {
    const read = async (): Promise<string | null> => {
      const response = await post(url, {
        id: 1,
        jsonrpc: '2.0',
        method: 'eth_getBlockByNumber',
        params: ['latest', false],
      })
      const text = await response.text()
      assert.equal(JSON.parse(text).result?.hash, served.hash, text)
      return response.headers.get('x-drover-forwarded')
    }
    const reads: Promise<string | null>[] = []
    const timer = setInterval(() => reads.push(read()), 100)
    await disturb().finally(() => clearInterval(timer))
    return Promise.all(reads)
  }
  const pause = async (processes: typeof replicas, ms: number): Promise<void> => {
    for (const process of processes) process.signal('SIGSTOP')
    await sleep(ms)
    for (const process of processes) process.signal('SIGCONT')
  }

  // The master would cache the receipt of a known transaction.
  const unknownHash = (i: number): string => `0x${String(i).padStart(64, '0')}`

  await t.test('1,000 forwarded receipt lookups are all answered, within the cap', async () => {
    proxy.delayMs = 2
    const receipts = await Promise.all(
      Array.from({ length: 1_000 }, (_, i) => result(url, 'eth_getTransactionReceipt', [unknownHash(i)])),
    )
    for (const receipt of receipts) assert.equal(receipt, null)
    assert.ok(proxy.counted >= 1_000 && proxy.peak <= CAP, `${proxy.peak} of ${proxy.counted} calls at once`)
  })

  await t.test('a forwarded call may outlast --client-timeout, and reaches the node once', async () => {
    Object.assign(proxy, { delayMs: 1_500, counted: 0 })
    const receipt = await result(url, 'eth_getTransactionReceipt', [old.transactions[0]])
    assert.deepEqual([(receipt as { blockHash: string }).blockHash, proxy.counted], [old.hash, 1])
    proxy.delayMs = 0
  })

  await t.test('no read fails while all processes are paused for 400 ms of each second', async () => {
    await readDuring(async () => {
      for (let i = 0; i < sized(2, 30); i++) {
        await pause([cluster.feed, cluster.master, ...replicas, cluster.gateway.process], 400)
        await sleep(600)
      }
    })
  })

  await t.test('no read fails while all replicas are paused for 2 s', async () => {
    await readDuring(() => pause(replicas, 2_000))
  })

  await t.test('without replicas, geth responds as they did, although it has a later block', async () => {
    cluster.feed.signal('SIGSTOP')
    stack.defer(() => cluster.feed.signal('SIGCONT'))
    await mixed.block(net)
    // A replica forwards an unknown hash, and the gateway then holds the response until its block is served.
    const hasHash = ([, params]: Call): boolean => /0x[\da-f]{64}/.test(JSON.stringify(params))
    const later = callsAt(await latest())
    const calls = [...callsAt(served), ...later.filter((call) => !hasHash(call)), ...callsAtTags(served)]
    const responses = () => Promise.all(calls.map(([method, params]) => rpcCall(url, method, params)))
    // Reads of the later block wait until their deadline, so the lag would otherwise show only in the second round.
    await waitFor('the lag', 60_000, async () => (await rpcCall(url, 'eth_syncing', [])).result || undefined)
    const expected = await responses()
    await readDuring(async () => void (await Promise.all(replicas.map((process) => process.kill('SIGKILL')))))
    for (const [i, response] of (await responses()).entries())
      assert.deepEqual(
        response,
        expected[i],
        `${JSON.stringify(calls[i])}: ${JSON.stringify([response, expected[i]]).slice(0, 600)}`,
      )
    for (const [method, params] of later.filter(hasHash)) {
      const { result: found, error } = await rpcCall(url, method, params)
      const isUnknown =
        found === null || found === '0x' || (found as { blockHash?: unknown })?.blockHash === null
      assert.ok(isUnknown || error?.code === -32000, `${method}: ${JSON.stringify(found ?? error)}`)
    }
    assert.deepEqual(new Set(await readDuring(() => sleep(300))), new Set(['1']))
  })
})

function callsAt({ number, hash, miner, transactions: [transaction] }: Block): Call[] {
  const tracer = { tracer: 'callTracer' }
  const byNumberAndHash = (byNumber: string, ...rest: unknown[]): Call[] => [
    [byNumber, [number, ...rest]],
    [byNumber.replace('Number', 'Hash'), [hash, ...rest]],
  ]
  return [
    ...byNumberAndHash('eth_getBlockByNumber', true),
    ...byNumberAndHash('eth_getHeaderByNumber'),
    ...byNumberAndHash('eth_getBlockTransactionCountByNumber'),
    ...byNumberAndHash('eth_getUncleCountByBlockNumber'),
    ...byNumberAndHash('eth_getTransactionByBlockNumberAndIndex', '0x0'),
    ...byNumberAndHash('eth_getRawTransactionByBlockNumberAndIndex', '0x0'),
    ['debug_traceBlockByNumber', [number, tracer]],
    ['eth_getBlockReceipts', [number]],
    ['eth_getBlockReceipts', [hash]],
    ['debug_getRawHeader', [number]],
    ['eth_getBalance', [miner, number]],
    ['eth_getBalance', [miner, { blockHash: hash }]],
    ['eth_getLogs', [{ fromBlock: number }]],
    ['eth_getLogs', [{ fromBlock: number, toBlock: number }]],
    ['eth_getLogs', [{ blockHash: hash }]],
    ['eth_feeHistory', ['0x1', number, []]],
    ['eth_getTransactionByHash', [transaction]],
    ['eth_getTransactionReceipt', [transaction]],
    ['debug_traceTransaction', [transaction, tracer]],
  ]
}

function callsAtTags({ miner }: Block): Call[] {
  const blockNumber = { data: '0x435f5260205ff3' }
  return [
    ...['latest', 'safe', 'finalized', '0x01'].flatMap((tag): Call[] => [
      ['eth_getHeaderByNumber', [tag]],
      ['eth_getBalance', [miner, tag]],
      ['eth_call', [blockNumber, tag]],
    ]),
    ['eth_call', [blockNumber]],
    ['eth_getLogs', [{}]],
    ['eth_getBlockByNumber', []],
    ...['eth_baseFee', 'net_version', 'net_listening', 'eth_accounts', 'eth_syncing'].map(
      (method): Call => [method, []],
    ),
    ['web3_sha3', ['0x']],
  ]
}

/** Relays a Unix socket. Both sides write one JSON message per line. */
async function startProxy(target: string) {
  const sockets = new Set<Socket>()
  let inFlight = 0
  const server = createServer((master) => {
    const node = connect(target)
    const open = new Set<unknown>()
    for (const socket of [master, node]) {
      sockets.add(socket)
      socket.on('error', () => {}).on('close', () => [master, node].forEach((each) => each.destroy()))
    }
    const lines = (input: Socket) => createInterface({ input }).on('error', () => {})
    lines(master).on('line', (line) => {
      const { id, method } = line.startsWith('{') ? JSON.parse(line) : ({} as Record<string, string>) // a probe of the socket
      if (!COUNTED.test(method)) return void node.write(`${line}\n`)
      open.add(id)
      proxy.counted++
      proxy.peak = Math.max(proxy.peak, ++inFlight)
      setTimeout(() => node.write(`${line}\n`), proxy.delayMs)
    })
    lines(node).on('line', (line) => {
      if (open.size > 0 && open.delete(JSON.parse(line).id)) inFlight--
      master.write(`${line}\n`)
    })
  })
  const proxy = {
    path: join(target, '..', 'proxy.ipc'),
    delayMs: 0,
    counted: 0,
    peak: 0,
    [Symbol.dispose]() {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
  await once(server.listen(proxy.path), 'listening')
  return proxy
}
