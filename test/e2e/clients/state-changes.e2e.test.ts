/**
 * State changes in an attached cluster beside geth: the examples and plain subscribers must agree with geth through
 * drawn reorgs and faults. Replicas have only the state that blocks changed, and some frames have only hashed keys.
 */
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import test from 'node:test'
import { promisify } from 'node:util'
import { createPublicClient, webSocket } from 'viem'
import { WebSocket } from 'ws'
import { type StateChange, stateChangeActions } from '#clients/viem-state-changes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { startGatewayGroup } from '#test/e2e/cluster/gateway-group.ts'
import { type BuiltBlock, Devnet, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { startCluster } from '#test/support/cluster.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { LIBRARIES, needs } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 90_000
const SEED = process.env['DROVER_TEST_SEEDS'] ?? sized('1', `${Date.now()}`)
const MIRROR = 'examples/mirror.ts'
const HOLDERS = [1, 2, 3, 4, 5].map((n): Hex => `0x${`${n}a`.repeat(20)}`)
/** One gets withdrawals, and the other ether from a contract. */
const WATCHED = HOLDERS.slice(0, 2) as [Hex, Hex]
/** Without these, a master compares tries over snap/1, which yields hashed keys. */
const PLAIN_SOURCES = /^(debug_executionWitness|debug_trace|eth_getProof)/
const FOLLOWING = ['--follow-node', 'auto']
const socketOf = (url: string): string => url.replace('http', 'ws')

/** A chain with a token. A reorg may lead to a shorter branch. */
async function startChain() {
  const prng = createPrng(`${SEED} chain`)
  const owner = new Wallet('owner')
  const payer = new Wallet('payer')
  const net = await Devnet.start({ alloc: fund(owner, payer), nodes: 1 })
  const [builder] = net.nodes
  assert.ok(builder)
  const geth = await net.addNode({ kind: 'ordinary', args: ['--http.api', 'eth,net,web3,debug,admin'] })
  const token = await owner.deploy('Token')
  const vectors = await owner.deploy('Vectors')
  const blocks: (BuiltBlock & { readonly nonce: number })[] = []
  /** What geth says about each block that was ever built. */
  const truth = new Map<string, { storageRoot: string; balances: Record<string, string> }>()
  const add = async (txs: readonly Hex[]): Promise<void> => {
    const amount = toHex(prng.between(1, 1e6))
    const withdrawals = [
      { index: toHex(truth.size), validatorIndex: '0x1', address: WATCHED[0], amount } as const,
    ]
    const parent = blocks.at(-1)?.hash
    const block = await net.produce({ ...(parent && { parent }), txs, withdrawals, to: [builder] })
    const { storageHash } = (await builder.rpc('eth_getProof', token.address, [], 'latest')) as {
      storageHash: Hex
    }
    const balances: Record<string, string> = {}
    for (const who of WATCHED)
      balances[who] = `${BigInt((await builder.rpc('eth_getBalance', who, 'latest')) as Hex)}`
    truth.set(block.hash, { storageRoot: storageHash, balances })
    await net.importBlock(geth, block)
    blocks.push({ ...block, nonce: payer.nonce })
  }
  const setHead = () => net.setHead(geth, (blocks.at(-1) as BuiltBlock).hash)
  const grow = async (count = 1): Promise<void> => {
    for (let i = 0; i < count; i++) {
      payer.nonce = blocks.at(-1)?.nonce ?? 0
      const amount = BigInt(prng.between(1, 1e9))
      await add([
        await payer.call('Token', token.address, 'mint', [payer.address, amount]),
        await payer.call('Token', token.address, 'transfer', [prng.pick(HOLDERS), amount]),
        await payer.call('Token', token.address, 'approve', [prng.pick(HOLDERS), BigInt(prng.between(0, 1))]),
        await payer.call('Vectors', vectors.address, 'send', [WATCHED[1]], { value: amount }),
      ])
    }
    await setHead()
  }
  await add([])
  await setHead()
  return {
    ...{ net, geth, blocks, truth, grow },
    token: token.address,
    async deploy() {
      await add([token.raw, vectors.raw])
      await setHead()
      return blocks.length
    },
    reorg: (removed: number, added: number) => (blocks.splice(-removed), grow(added)),
    [Symbol.asyncDispose]: () => net.stop(),
  }
}

test('state changes agree with geth', needs('geth'), async (t) => {
  t.diagnostic(`DROVER_TEST_SEEDS=${SEED}`)
  await using chain = await startChain()
  const { blocks, truth, token, grow, reorg } = chain
  let isHashed = false
  const proxy = await startRpcServer('http', ({ method, params }) => {
    if (isHashed && PLAIN_SOURCES.test(method)) return { error: { code: -32000, message: 'not now' } }
    return rpcCall(chain.geth.http, method, params)
  })
  t.after(() => proxy.stop())
  const cluster = await startCluster({
    client: proxy.url,
    genesisFile: chain.net.genesisFile,
    replicaOptions: ['--state', 'on-demand'],
  })
  t.after(() => cluster.stop())
  await cluster.gateway.process.stop()
  await using group = await startGatewayGroup([cluster], { gateways: [FOLLOWING, FOLLOWING] })
  const [url, other] = group.urls as [string, string]
  const served = (at = url) =>
    waitFor(`block ${blocks.length} at ${at}`, WAIT_MS, async () => {
      const { hash } = (await result(at, 'eth_getHeaderByNumber', ['latest'])) as { hash: string }
      return hash === blocks.at(-1)?.hash || undefined
    })
  const deployedAt = await chain.deploy()
  await grow(3)
  await served()

  const args = [MIRROR, group.urls.map(socketOf).join(), token, `${deployedAt}`, ...WATCHED]
  const mirror = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  t.after(() => mirror.kill('SIGKILL'))
  const lines: { hash: string; reorg: boolean }[] = []
  createInterface(mirror.stdout).on('line', (line) => lines.push(JSON.parse(line)))
  const mirrored = async (): Promise<void> => {
    const isDone = () => lines.at(-1)?.hash === blocks.at(-1)?.hash || mirror.exitCode !== null
    await waitFor(`the mirror of block ${blocks.length}`, WAIT_MS, () => isDone() || undefined)
    assert.equal(mirror.exitCode, null)
    for (const line of lines) assert.deepEqual(line, { ...line, ...(truth.get(line.hash) ?? assert.fail()) })
  }
  const pages = async (filter: object): Promise<{ hash: string }[]> =>
    ((await result(url, 'drover_getStateChanges', [filter])) as { changes: { hash: string }[] }).changes

  await t.test("a mirror of under 100 lines has geth's storage root after every event", async () => {
    assert.ok(readFileSync(MIRROR, 'utf8').split('\n').length < 100)
    await mirrored()
    const { error } = await rpcCall(url, 'drover_getStateChanges', [{ fromBlock: '0x0' }])
    assert.partialDeepStrictEqual(error, { code: -32000, data: { oldestBlock: '0x1' } })
    const prng = createPrng(SEED)
    const without = async (
      processes: readonly DroverProcess[],
      change: () => Promise<unknown>,
    ): Promise<void> => {
      for (const process of processes) await process.kill('SIGKILL')
      await change()
      await Promise.all(processes.map((process) => process.start()))
    }
    const longer = () => reorg(prng.between(1, 3), 4)
    const faults = [
      longer,
      () => reorg(prng.between(2, 3), 1),
      // At least one of these two kills the mirror's gateway.
      ...group.gateways.map((gateway) => () => without([gateway], longer)),
      () => without(group.gateways, () => longer().then(() => served(cluster.replicas[0]?.url))),
      () => without([prng.pick(cluster.replicas).process], longer),
      async () => {
        isHashed = true
        await grow(2)
        await mirrored()
        assert.match(JSON.stringify(await pages({})), /hashedStorage/)
        isHashed = false
        await longer()
      },
    ]
    for (let round = 0; round < sized(1, 6); round++)
      for (const { run: fault } of faults
        .map((run) => ({ run, at: prng.between(0, 1e9) }))
        .sort((a, b) => a.at - b.at)) {
        await grow(3)
        await mirrored()
        const before = lines.length
        await fault()
        await mirrored()
        assert.ok(lines.slice(before).some((line) => line.reorg))
      }
    await group.serving()
  })

  await t.test('the stream waits while the head follows the node, and continues without a gap', async () => {
    const before = lines.length
    await cluster.feed.kill('SIGKILL')
    // The replicas never get the first of these blocks.
    for (const change of [grow, () => reorg(1, 2)]) await change().then(() => served())
    assert.equal(lines.length, before)
    assert.equal((await rpcCall(url, 'drover_getStateChanges', [{}])).error?.code, -32005)
    await cluster.feed.start()
    await mirrored()
  })

  await t.test("viem's own transport gets typed events, and so does a replica's port", async () => {
    for (const at of [other, cluster.replicas[0]?.url as string]) {
      await served(at)
      const client = createPublicClient({ transport: webSocket(socketOf(at), { reconnect: false }) })
      const changes = [] as StateChange[]
      const waits = [] as boolean[]
      const parameters = { address: token, slots: ['0x2'], onError: assert.fail } as const
      const unwatch = await client.extend(stateChangeActions).watchStateChanges({
        ...parameters,
        onChange: (one) => changes.push(one),
        onWaiting: (one) => waits.push(one),
      })
      await waitFor('the first event', WAIT_MS, () => (waits.includes(false) ? changes[0] : undefined))
      await grow()
      const { number, storage } = await waitFor('the second event', WAIT_MS, () => changes[1])
      unwatch()
      await client.getChainId() // its response follows that of the unsubscription
      ;(await client.transport.getRpcClient()).close()
      const supply = await chain.geth.rpc('eth_getStorageAt', token, '0x2', 'latest')
      assert.deepEqual(
        [number, storage],
        [BigInt(blocks.length), { [token]: { [`0x${'2'.padStart(64, '0')}`]: supply } }],
      )
    }
  })

  await t.test('web3.py reads the same changes in pages', needs('libraries'), async () => {
    await served()
    const { stdout } = await promisify(execFile)(
      'python3',
      ['examples/state_changes.py', url, `${deployedAt}`, token, ...WATCHED],
      { env: { ...process.env, PYTHONPATH: join(LIBRARIES, 'python') } },
    )
    const changes = stdout
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line))
    assert.deepEqual(changes, await pages({ address: [token, ...WATCHED], fromBlock: toHex(deployedAt) }))
    assert.deepEqual(
      changes.map(({ hash }) => hash),
      blocks.slice(deployedAt - 1).map(({ hash }) => hash),
    )
  })

  await t.test('1,000 subscribers cause no call to the node, and no more reads than one', async () => {
    mirror.kill('SIGKILL')
    const count = async (urls: readonly string[], pattern: RegExp): Promise<number> => {
      const texts = await Promise.all(urls.map(async (at) => (await fetch(`${at}/metrics`)).text()))
      return [...texts.join('\n').matchAll(pattern)].reduce((sum, [, value]) => sum + Number(value), 0)
    }
    const replicas = cluster.replicas.map((replica) => replica.url)
    const counts = async () => ({
      reads: await count(replicas, /^drover_replica_calls_total\{method="drover_getStateChanges"\} (\d+)/gm),
      forwarded: await count(cluster.operators, /^drover_master_forwarded_calls_total (\d+)/gm),
    })
    await served()
    const before = await counts()
    const sockets = Array.from({ length: 10 }, () => new WebSocket(socketOf(url)))
    t.after(() => sockets.forEach((socket) => socket.terminate()))
    await Promise.all(sockets.map((socket) => once(socket, 'open')))
    let events = 0
    for (const [i, socket] of sockets.entries()) {
      socket.on('message', (data: Buffer) => (events += Number(data.includes('"parentHash"'))))
      for (let id = 100 * i; id < 100 * (i + 1); id++) {
        const params = ['stateChanges', { address: [token, `0x${`${id}`.padStart(40, '0')}`] }]
        socket.send(JSON.stringify({ jsonrpc: '2.0', id, method: 'eth_subscribe', params }))
      }
    }
    const BLOCKS = 5
    for (let block = 0; block <= BLOCKS; block++) {
      if (block > 0) await grow()
      await waitFor(
        `the events of ${block} blocks`,
        WAIT_MS,
        () => events === 1_000 * (block + 1) || undefined,
      )
    }
    const expected = { ...before, reads: before.reads + BLOCKS }
    await waitFor('the metrics', WAIT_MS, async () => (await counts()).reads >= expected.reads || undefined)
    assert.deepEqual(await counts(), expected)
  })
})
