/**
 * A node lies to one of two masters, whose wrong frame wins. Real processes report the key that differs, the head moves
 * on, and callers get the nodes' state until a new generation has replaced the replicas'.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { keccak256 } from 'viem'
import { WebSocket } from 'ws'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { post, result, resultsOf, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { AS_ANVIL, startProxy } from './proxy.ts'
import { DOUBLE, LIES, PAYER, startWorld } from './world.ts'

const WAIT_MS = 90_000
/** Returns the payer's balance, as the code of a contract that is being created. */
const BALANCE_OF_PAYER = `0x73${PAYER.slice(2)}315f5260205ff3`
/** The wrong frame charges another account for the payer's transactions, which changes each of these results. */
const READS = [
  ['eth_getBalance', [PAYER, '0x2']],
  ['eth_getBalance', [DOUBLE, 'latest']],
  ['eth_getTransactionCount', [PAYER, 'latest']],
  ['eth_call', [{ data: BALANCE_OF_PAYER }, 'latest']],
] as const

/** Subscribes to state changes, and collects the message of each error and `event` for each event. */
async function watchStateChanges(url: string) {
  const socket = new WebSocket(url.replace(/^http/, 'ws'))
  const received: string[] = []
  socket.on('message', (data: Buffer) => {
    const { error, params } = JSON.parse(data.toString())
    if (error ?? params) received.push((error ?? params.error)?.message ?? 'event')
  })
  await once(socket, 'open')
  socket.send(
    JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_subscribe', params: ['stateChanges', {}] }),
  )

  return {
    gets: (text: RegExp) =>
      waitFor(`${text} at ${url}`, WAIT_MS, () => text.test(received.at(-1) ?? '') || undefined),
    [Symbol.dispose]: () => socket.terminate(),
  }
}

test(
  'masters that differ name the key, and nodes serve the state until a new generation',
  needs('geth'),
  async (t) => {
    const world = await startWorld()
    const { net } = world
    t.after(() => net.stop())
    const geth = net.nodes[0]?.http ?? ''
    const fixed = {}
    const proxy = await startProxy(geth, LIES['changes a sender'], fixed)
    t.after(() => proxy.stop())
    const cluster = await startCluster({
      client: [proxy.url, geth],
      genesisFile: net.genesisFile,
      isFromGenesis: true,
      masters: 2,
      replicaOptions: ['--rpc-threads', '1'],
      lastReplica: ['--trie'],
    })
    t.after(() => cluster.stop())
    const [liar, honest] = cluster.masters
    const [plain, proving] = cluster.replicas
    assert.ok(liar && honest && plain && proving)
    const { url, process: gateway } = cluster.gateway
    const headAt = async (at: string): Promise<number> => Number(await result(at, 'eth_blockNumber'))
    const reaches = (at: string, number: number) =>
      waitFor(`block ${number} at ${at}`, WAIT_MS, async () => (await headAt(at)) === number || undefined)
    const logs = (process: DroverProcess, text: string) =>
      waitFor(text, WAIT_MS, () => process.log.includes(text) || undefined)
    /** Asserts that the gateway has geth's results, in a batch and one by one, and who has produced them. */
    const assertServedBy = async (source: 'node' | 'replica'): Promise<void> => {
      const expected = await resultsOf(geth, READS)
      assert.deepEqual(await resultsOf(url, READS), expected)
      for (const [i, [method, params]] of READS.entries()) {
        const response = await post(url, { jsonrpc: '2.0', id: 1, method, params })
        assert.deepEqual(await response.json(), { jsonrpc: '2.0', id: 1, result: expected[i] })
        assert.equal(response.headers.has('x-drover-forwarded'), source === 'node', method)
      }
    }
    await Promise.all([reaches(url, 1), logs(honest, 'following')])
    // Only now, because the masters of a feed that a dev node's master has created may differ.
    await liar.stop()
    Object.assign(fixed, AS_ANVIL)
    await liar.start()

    honest.signal('SIGSTOP')
    await world.pay()
    await Promise.all([reaches(url, 2), logs(proving.process, 'replica/bad-frame')])
    // A gateway compares each state read with a dev node, which would hide what the replica has.
    await liar.stop()
    const wrong = await resultsOf(plain.url, READS)
    for (const [i, value] of (await resultsOf(geth, READS)).entries()) assert.notEqual(wrong[i], value)
    for (const [i, [method, params]] of [...READS.entries(), ...READS.entries(), ...READS.entries()])
      assert.equal(await result(url, method, params), wrong[i], 'the wrong state is served and cached so far')
    using atGateway = await watchStateChanges(url)
    using atReplica = await watchStateChanges(plain.url)
    for (const subscriber of [atGateway, atReplica]) await subscriber.gets(/^event$/)
    honest.signal('SIGCONT')

    const both = 'm1 (level receipts) and m2 (level root) differ about block 2'
    const named = `${both}, first in the account ${keccak256(PAYER) < keccak256(DOUBLE) ? PAYER : DOUBLE}`
    const statusWithKey = () =>
      waitFor('the key in the status', WAIT_MS, async () => {
        const { output } = await DroverProcess.run('status', '--gateway', url)
        return output.includes(named) ? output : undefined
      })
    await Promise.all([logs(plain.process, both), logs(honest, named)])
    assert.match(await statusWithKey(), /^Masters disagree about a block/)
    await assertServedBy('node')
    const changes = await rpcCall(url, 'drover_getStateChanges', [{ fromBlock: '0x2' }])
    assert.match(changes.error?.message ?? '', /^the state of the replicas may be wrong/)
    for (const subscriber of [atGateway, atReplica]) await subscriber.gets(/^masters differ about a block/)
    for (const at of [url, plain.url]) {
      using late = await watchStateChanges(at)
      await late.gets(/^the state of the replicas may be wrong/)
      const delta = await rpcCall(at, 'drover_getBlockDelta', ['0x2'])
      assert.match(delta.error?.message ?? '', /^the state of the replicas may be wrong/)
    }

    await net.produce()
    await Promise.all([reaches(plain.url, 3), reaches(url, 3)])
    const metrics = await (await fetch(`${proving.url}/metrics`)).text()
    assert.match(metrics, /^drover_replica_head_block 1$/m, 'a replica with the trie applies no wrong frame')
    const halted = await rpcCall(proving.url, 'eth_blockNumber', [])
    assert.match(halted.error?.message ?? '', /stopped following the feed \(replica\/bad-frame\)/)
    assert.equal((await fetch(`${proving.url}/ready`)).status, 503)

    const restarted = [honest, plain.process, gateway]
    await Promise.all(restarted.map((process) => process.stop()))
    await Promise.all(restarted.map((process) => process.start()))
    await Promise.all([statusWithKey(), reaches(url, 3)])
    await assertServedBy('node')

    const members = [proving.process, plain.process, honest]
    for (const process of [gateway, ...members, cluster.feed]) await process.stop()
    for (const folder of ['feed', 'm2', 'r1', 'r2']) rmSync(join(cluster.dir, folder), { recursive: true })
    const inGeneration2 = (arg: string): string => (arg === cluster.feedAddress ? `${arg}?generation=2` : arg)
    const next = members.map(({ args }) => new DroverProcess(...args.map(inGeneration2)))
    await using stack = new AsyncDisposableStack()
    for (const process of next) stack.defer(() => process.stop())
    await cluster.feed.withArgs('--generation', '2').start()
    await Promise.all([gateway, ...next].map((process) => process.start()))
    await Promise.all([plain.url, proving.url, url].map((at) => reaches(at, 3)))
    await waitFor('the replicas to serve the state', WAIT_MS, () =>
      assertServedBy('replica').then(() => true),
    )
  },
)
