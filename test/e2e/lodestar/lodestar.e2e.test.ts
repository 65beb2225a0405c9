/** An attached cluster on two geth nodes that a real consensus client drives. The steps share one chain. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { IDLE_MS } from '#master/client-care/catch-up-policy.ts'
import { addEngineMaster, headOf, SENT_METRIC, until } from '#test/e2e/geth/attached/engine-catch-up.ts'
import { startPool } from '#test/e2e/geth/attached/pool.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { Lodestar, SHANGHAI } from './lodestar.ts'

const blockAt = async (url: string, tag: string) =>
  (await rpcCall(url, 'eth_getBlockByNumber', [tag, false])).result as { readonly number: string } | undefined

test('a cluster beside Lodestar', { ...needs('geth', 'lodestar'), timeout: scaled(600_000) }, async (t) => {
  await using stack = new AsyncDisposableStack()
  const net = await Devnet.start({ alloc: {}, nodes: 0, config: SHANGHAI })
  stack.defer(() => net.stop())
  const leading = await net.addNode({ kind: 'ordinary' })
  const node = await net.addNode({ kind: 'ordinary' })
  const pool = await startPool(leading.ipc)
  stack.defer(pool.stop)
  const [master, gateway] = await Promise.all([
    addEngineMaster(pool, node),
    pool.gateway(['r1']),
    pool.replica('r1'),
  ])
  const lodestar = new Lodestar(net.dir, leading)
  stack.defer(() => lodestar.stop())
  lodestar.followers.add(node)
  await lodestar.start()
  const step = (name: string, run: () => Promise<void>) =>
    t.test(name, () =>
      run().catch((cause: unknown) => {
        throw new Error(`${String(cause)}\nLodestar:\n${lodestar.log.slice(-4_000)}`, { cause })
      }),
    )
  const lag = async (): Promise<number> => (await headOf(leading)) - (await headOf(node))
  const served = async (): Promise<number> => Number(await result(gateway.url, 'eth_blockNumber'))

  await step('a master keeps its node near the head while the consensus client is away', async () => {
    await until(pool, 'the first blocks', async () => (await headOf(node)) >= 3)
    lodestar.followers.delete(node)
    await until(pool, 'the node to lag', async () => (await lag()) > 4)
    await until(pool, 'the node to catch up', async () => (await lag()) <= 0)
    lodestar.followers.add(node)
    assert.ok((await master.metric(SENT_METRIC)) > 4)
  })

  await step(
    'a gateway serves the safe and finalized blocks that the validators have voted for',
    async () => {
      for (const tag of ['safe', 'finalized', 'latest'])
        await until(pool, `the ${tag} block`, async () => {
          const [ours, theirs] = await Promise.all([blockAt(gateway.url, tag), blockAt(node.http, tag)])
          return Number(theirs?.number) > 0 && isDeepStrictEqual(ours, theirs)
        })
    },
  )

  await step('a restarted consensus client moves the head back, and the master leaves it there', async () => {
    const sent = await master.metric(SENT_METRIC)
    const head = await served()
    const blocks = await lodestar.blocks()
    await lodestar.stop()
    await lodestar.start()
    await until(pool, 'the restart', () => lodestar.isUp())
    for (const block of blocks.slice(0, -8)) await lodestar.importBlock(block)
    await until(pool, 'the head to move back', async () => (await headOf(node)) < head - 3)
    await sleep(IDLE_MS + 5_000)
    assert.match(master.process.log, /another program has moved the node's head back/)
    assert.ok((await served()) >= head, 'the served head does not move back')
    for (const block of blocks.slice(-8)) await lodestar.importBlock(block)
    await until(pool, 'the replay', async () => (await headOf(node)) >= head)
    assert.equal(await master.metric(SENT_METRIC), sent)
  })
})
