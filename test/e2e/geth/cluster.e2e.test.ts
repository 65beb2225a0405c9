/**
 * A whole cluster that follows a real geth. Every state, block, receipt and log within the state history must
 * equal geth's, including after reorgs.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { compareChains, compareStates } from './compare.ts'
import { Devnet } from './devnet.ts'
import { createScenario } from './scenario.ts'

const BLOCKS = sized(60, 300)
/** The minimum state history. Only the full-size run exceeds it and therefore prunes. */
const STATE_HISTORY = 128
const STATES = sized(20, STATE_HISTORY)
const VALUES_MIN = sized(3_000, 50_000)
const CATCH_UP_MS = 30_000

const head = async (url: string): Promise<string> =>
  ((await result(url, 'eth_getBlockByNumber', ['latest', false])) as { hash: string }).hash

test(`a cluster matches geth in every value over ${BLOCKS} edge-case blocks and two reorgs`, {
  ...needs('geth'),
  timeout: scaled(300_000),
}, async (t) => {
  const scenario = createScenario()
  const net = await Devnet.start({ alloc: scenario.alloc })
  const [node] = net.nodes
  if (node === undefined) throw new Error('the devnet has no node')
  let cluster: Cluster | undefined
  const atHead = async (): Promise<void> => {
    const wanted = scenario.chain.at(-1)?.hash
    for (const url of [
      ...(cluster as Cluster).replicas.map((replica) => replica.url),
      (cluster as Cluster).gateway.url,
    ]) {
      await waitFor(`${url} at ${wanted}`, CATCH_UP_MS, async () =>
        (await head(url)) === wanted ? true : undefined,
      )
    }
  }
  try {
    for (let i = 0; i < sized(10, 20); i++) await scenario.block(net)
    cluster = await startCluster({
      client: node.webSocket,
      genesisFile: net.genesisFile,
      isFromGenesis: true,
      replicas: 2,
      horizon: STATE_HISTORY,
      lastReplica: ['--verify', 'strict'],
    })
    const { replicas, gateway } = cluster
    const urls = [replicas[0]?.url ?? '', gateway.url]

    await t.test('the cluster catches up with blocks from before its start', atHead)
    await t.test('the cluster follows a reorg of depth 1', async () => {
      while (scenario.chain.length < 0.2 * BLOCKS) await scenario.block(net)
      await atHead()
      await scenario.reorg(net, 1)
      await atHead()
    })
    await t.test('the cluster follows a reorg of depth 5', async () => {
      while (scenario.chain.length < 0.4 * BLOCKS) await scenario.block(net)
      await atHead()
      await scenario.reorg(net, 5)
      await atHead()
    })
    while (scenario.chain.length < BLOCKS) await scenario.block(net)
    await atHead()

    await t.test(`the state matches at the head and at the ${STATES} blocks below it`, async () => {
      const to = scenario.chain.length
      const compared = await compareStates(node, urls[0] ?? '', to - STATES, to)
      assert.ok(compared > VALUES_MIN, `${compared} values`)
    })
    await t.test('blocks, receipts and logs match as JSON, also through the gateway', async () => {
      await compareChains(node, urls[0] ?? '', 0, scenario.chain.length)
      await compareChains(node, urls[1] ?? '', scenario.chain.length - 10, scenario.chain.length)
    })
    await t.test('the safe and finalized heads match', async () => {
      for (const tag of ['safe', 'finalized']) {
        const expected = ((await node.rpc('eth_getBlockByNumber', tag, false)) as { hash: string }).hash
        await waitFor(`${tag} of geth`, CATCH_UP_MS, async () => {
          const got = (await result(gateway.url, 'eth_getBlockByNumber', [tag, false])) as { hash: string }
          return got.hash === expected ? true : undefined
        })
      }
    })
  } catch (error) {
    const logs =
      cluster === undefined
        ? ''
        : [cluster.master, ...cluster.replicas.map((r) => r.process), cluster.gateway.process]
            .map(({ args, log }) => `--- ${args.slice(0, 3).join(' ')}\n${log.slice(-2_000)}`)
            .join('\n')
    throw new Error(`the cluster's logs:\n${logs}`, { cause: error })
  } finally {
    await cluster?.stop()
    await net.stop()
  }
})
