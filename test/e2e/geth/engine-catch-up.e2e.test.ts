/**
 * Engine API catch-up in an attached cluster: a master sends the feed's blocks to a geth on default flags. The test
 * is that geth's consensus client. The blocks have blobs, requests and, from Amsterdam on, access lists.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { IDLE_MS, PROBE_MS } from '#master/client-care/catch-up-policy.ts'
import { backUpNode, drover } from '#test/e2e/snapshot/commands.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { addEngineMaster, headOf, SENT_METRIC, until } from './attached/engine-catch-up.ts'
import { startPool, TRIM_SECRET, untilStateSynced } from './attached/pool.ts'
import { type BuildOptions, type BuiltBlock, Devnet, type Hex } from './devnet.ts'
import type { GethNode } from './node.ts'
import { createScenario } from './scenario.ts'
import { fund, Wallet } from './wallet.ts'

/** More than the 128 states that a local store keeps without `--engine`. */
const BLOCKS = 200
/** EIP-7002. */
const WITHDRAWAL_REQUEST = {
  to: '0x00000961ef480eb55e80d19ad83579a64c007002',
  data: `0x${'11'.repeat(48)}${'00'.repeat(7)}01`,
  value: 1_000_000n,
  gas: 300_000n,
} as const
/** Time for `snapshot retain` to get from its start to the trim. */
const RETAIN_MS = scaled(30_000)
const OPTIONS = { ...needs('geth'), timeout: scaled(600_000) }

/** Starts two nodes with a master each, and waits until the second master proves blocks on its local store. */
async function startRig(fork: 'osaka' | 'amsterdam', stack: AsyncDisposableStack) {
  Wallet.gasScale = fork === 'amsterdam' ? 5n : 1n
  const scenario = createScenario()
  const requester = new Wallet('requester')
  const net = await Devnet.start({ alloc: { ...scenario.alloc, ...fund(requester) }, fork })
  stack.defer(() => net.stop())
  const builder = net.nodes[0] as GethNode
  const leading = await net.addNode({ kind: 'ordinary' })
  const node = await net.addNode({ kind: 'ordinary' })
  const grow = async (blocks: number, ...more: readonly GethNode[]): Promise<void> => {
    const produce = async (options: BuildOptions): Promise<BuiltBlock> => {
      const txs = [...(options.txs as Hex[])]
      if (scenario.chain.length % 3 === 0) txs.push(await requester.sign(WITHDRAWAL_REQUEST))
      return net.produce({ ...options, txs, to: [builder, leading, ...more] })
    }
    for (let i = 0; i < blocks; i++) await scenario.block({ nodes: net.nodes, produce })
  }
  await grow(2, node)
  const pool = await startPool(leading.ipc)
  stack.defer(pool.stop)
  const master = await addEngineMaster(pool, node, '--state', 'sync', '--sync-duty-cycle', '100')
  await until(pool, 'local proving', async () => {
    await grow(1, node)
    await sleep(500)
    return (await master.metric('drover_master_local_proving')) === 1
  })
  const untilLevel = (): Promise<void> =>
    until(pool, 'the node to catch up', async () => (await headOf(node)) === scenario.chain.length)
  const untilPublished = (): Promise<void> =>
    until(
      pool,
      'the feed',
      async () => (await pool.master.metric('drover_master_head_block')) === scenario.chain.length,
    )
  return { net, node, pool, master, chain: scenario.chain, grow, untilLevel, untilPublished }
}

for (const fork of ['osaka', 'amsterdam'] as const)
  test(
    `an attached geth whose consensus client is away catches up ${BLOCKS} ${fork} blocks`,
    OPTIONS,
    async (t) => {
      await using stack = new AsyncDisposableStack()
      const { net, node, pool, master, chain, grow, untilLevel, untilPublished } = await startRig(fork, stack)
      // Otherwise the master would keep the node from falling this far behind. Its store still follows the feed.
      await node.stop()
      for (let i = 0; i < BLOCKS; i += 50) await grow(50).then(untilPublished)
      assert.ok(chain.slice(-BLOCKS).some(({ requests }) => requests.length > 0))
      assert.ok(chain.slice(-BLOCKS).some(({ versionedHashes }) => versionedHashes.length > 0))
      if (fork === 'amsterdam') {
        await master.process.kill('SIGKILL')
        await master.process.start()
      }
      await node.start()
      await untilLevel()
      await until(pool, 'the count', async () => (await master.metric(SENT_METRIC)) === BLOCKS)
      await until(pool, 'the master to serve', async () => (await fetch(`${master.url}/ready`)).ok)

      if (fork === 'osaka')
        await t.test(
          'and again after a kill, although it treats blocks with lost state as known',
          async () => {
            await node.stop('SIGKILL')
            await grow(6)
            await node.start()
            assert.ok((await headOf(node)) < chain.length - 6, 'the kill must lose some state')
            await untilLevel()
          },
        )
      else
        await t.test('beside one that keeps naming an older head, the master makes one attempt', async () => {
          const older = chain.at(-20) as BuiltBlock
          const insist = async (ms: number): Promise<void> => {
            for (const endMs = Date.now() + ms; Date.now() < endMs; await sleep(3_000))
              await net.setHead(node, older.hash)
            assert.equal(await headOf(node), older.number)
          }
          await insist(IDLE_MS + 5_000)
          assert.equal(await master.metric(SENT_METRIC), BLOCKS, 'none if it has seen the head move back')
          await master.process.kill('SIGTERM')
          await master.process.start()
          await insist(2 * IDLE_MS + PROBE_MS)
          assert.equal(await master.metric(SENT_METRIC), 1)
        })
    },
  )

test(
  'a geth that is restored from a backup catches up for as long as the retention covers it',
  OPTIONS,
  async () => {
    await using stack = new AsyncDisposableStack()
    const { node, pool, master, chain, grow, untilLevel, untilPublished } = await startRig('osaka', stack)
    const replica = await pool.replica('r1', '--state', 'sync', '--sync-duty-cycle', '100')
    const common = ['--feed', pool.feed, '--snapshots', `${replica.dataPath}-snapshots`]
    const retain = (ageMs: number) =>
      drover(
        ...['snapshot', 'retain', ...common, '--datadir', `${replica.dataPath}-scratch`],
        ...['--trim-secret', TRIM_SECRET, '--retention-time', `${ageMs}ms`],
      )
    await grow(40, node)
    await untilStateSynced(replica)
    await sleep(RETAIN_MS) // so that these blocks are older than the retention
    const backupMs = Date.now()
    const backupBlock = chain.length
    const restore = await backUpNode(node, master.url, stack)
    await grow(80, node).then(untilPublished)
    const created = drover('snapshot', 'create', ...common, '--datadir', replica.dataPath, '--duty-cycle=100')
    // A snapshot waits until its block is finalized.
    while ((await Promise.race([created, sleep(500)])) === undefined) await grow(1, node)

    assert.match(
      await retain(Date.now() - backupMs + RETAIN_MS),
      /^trimmed [1-9].* kept for --retention-time$/m,
    )
    await restore()
    assert.equal(await headOf(node), backupBlock)
    await untilLevel()
    await until(pool, 'the master to serve', async () => (await fetch(`${master.url}/ready`)).ok)

    assert.match(await retain(0), /^trimmed [1-9].* kept for snapshot/m)
    await master.process.kill('SIGTERM') // it has cached the records
    await restore()
    await master.process.start()
    await until(pool, 'the advice', async () =>
      /too far behind to catch up from the feed.*restore a backup/.test(
        await drover('maintain', '--master', master.url, '--status'),
      ),
    )
    assert.equal(await headOf(node), backupBlock)
  },
)
