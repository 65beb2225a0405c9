/** State history outlives the replicas that built it. The master's node is pruned, so it cannot hide a loss. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { below } from '#test/bench/workload/world.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { Anvil } from '#test/support/anvil.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import type { Read } from './chain.ts'
import { assertResults, type HistoryReplica, openHistory, stateFrom, syncFrom } from './cluster.ts'

const ATTACHED_AT = 40
const BLOCKS = 290
/** The blocks up to here are sealed, and their rows deleted. */
const OLD_TO = 150
const PRUNED = { scheme: 'path', args: ['--gcmode', 'full', '--maxpeers', '5'] } as const
const TRIMMED = ['--retention-size', '400000', '--accept-history-loss']

for (const source of ['snapshots', 'peers alone'])
  test(
    `every replica is replaced twice from ${source}, and no read of old state fails`,
    needs('geth', 'anvil'),
    async (t) => {
      const { chain, cluster, node } = await openHistory(t, {
        nodes: [{}, PRUNED],
        cancunAt: 100,
        blocks: ATTACHED_AT,
      })
      const archive = chain.net.nodes[0] as GethNode
      const storage = source === 'snapshots' ? ['--snapshots', join(cluster.dir, 'snapshots')] : []
      const untilServed = () =>
        cluster.until(
          'the head',
          async () => Number(await result(cluster.url, 'eth_blockNumber')) === chain.head,
        )

      await cluster.start(node.http, { feed: TRIMMED })
      await cluster.untilComplete(await cluster.addReplica('r0', ...(await syncFrom(node))))
      await cluster.untilComplete(await cluster.addReplica('r1'))

      // Record the state changes before they are sealed.
      const deltaReads: Read[] = []
      const deltas: unknown[] = []
      while (chain.head < BLOCKS) {
        await chain.grow(10)
        await untilServed()
        if (chain.head > OLD_TO) continue
        const newest = chain.blocks
          .slice(-10)
          .map(({ number }): Read => ['drover_getBlockDelta', [toHex(number)]])
        deltaReads.push(...newest)
        deltas.push(...(await resultsOf(cluster.url, newest)))
      }
      assert.match(await cluster.status(), /The feed starts at position/)

      const oldest = await stateFrom(cluster.url)
      assert.ok(oldest <= ATTACHED_AT)
      const fork = await Anvil.plain(
        '--fork-url',
        cluster.url,
        '--fork-block-number',
        '60',
        '--no-storage-caching',
      )
      t.after(() => fork.stop())

      // Read old blocks until all replacements are done.
      const prng = createPrng(source)
      let isReplacing = true
      let compared = 0
      const load = (async () => {
        for (; isReplacing; compared += 20) {
          const reads = Array.from({ length: 20 }, () =>
            chain.draw(prng, oldest + 1 + below(prng, OLD_TO - oldest), 'all'),
          )
          await assertResults(cluster.url, reads, await resultsOf(archive.http, reads))
          assert.ok((await stateFrom(cluster.url)) <= oldest + 1)
        }
      })().catch((error) => cluster.fail(error))

      const replace = async (i: number): Promise<void> => {
        const { dir } = cluster.replicas.get(`r${i}`) as HistoryReplica
        if (storage.length > 0)
          await cluster.run('snapshot', 'create', '--datadir', dir, ...storage, '--duty-cycle', '100')
        await cluster.removeReplica(`r${i}`)

        const added = await cluster.addReplica(`r${i + 2}`, ...storage)
        await cluster.untilComplete(added)
        await cluster.untilStateFrom(oldest + 1, added.url)
        assert.match(
          added.process.log,
          storage.length > 0 ? /copied state history.*"the snapshot/ : /copied state history.*"unix:/,
        )
      }
      try {
        for (let i = 0; i < 4; i++) await chain.growDuring(Promise.race([replace(i), load]))
      } finally {
        isReplacing = false
        await load
      }
      assert.ok(compared > 200)

      await assertResults(cluster.url, deltaReads, deltas)
      const forked = Array.from({ length: 60 }, () => chain.draw(prng, 60, 'reads'))
      await assertResults(fork.http, forked, await resultsOf(archive.http, forked))

      // Damage every chunk of one replica. Reads find that, and it fetches them again.
      const { url, dir, process } = cluster.replicas.get('r5') as HistoryReplica
      const chunks = readdirSync(join(dir, 'history', 'chunks')).map((file) =>
        join(dir, 'history', 'chunks', file),
      )
      for (const path of chunks)
        writeFileSync(
          path,
          readFileSync(path).map((byte) => byte ^ 1),
        )
      await cluster.until('a repair', async () => {
        await assertResults(cluster.url, deltaReads, deltas)
        return process.log.includes('replacing a damaged chunk')
      })
      await cluster.until('intact chunks', () => assertResults(url, deltaReads, deltas).then(() => true))
    },
  )
