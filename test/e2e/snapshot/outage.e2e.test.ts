/** Members of a cluster attached to geth join and return on a trimmed feed, also while the snapshot storage is down. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { startPool, untilStateSynced } from '#test/e2e/geth/attached/pool.ts'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { untilLogged, WAIT_MS } from './commands.ts'

const SMALL = ['--compute-threads', '0', '--min-free-disk', '0']

test('members join and return', { ...needs('geth'), timeout: scaled(600_000) }, async (t) => {
  const rig = await startAttachedRig({
    accounts: 100,
    slots: 200,
    seed: 'outage',
    history: 4,
    finalityLag: 2,
  })
  t.after(rig.stop)
  const pool = await startPool(rig.socket, () => [], 'gossip')
  t.after(pool.stop)
  const r1 = await pool.replica('r1', '--state=sync', '--sync-duty-cycle=100', ...SMALL)
  const path = (...names: string[]): string => join(dirname(r1.dataPath), ...names)
  const assertServes = async (url: string): Promise<void> => {
    await rig.network.block()
    const call = ['eth_getBalance', [rig.world.holder(7), rig.network.chain.at(-1)?.hash]] as const
    assert.equal(
      await waitFor('a balance', WAIT_MS, () => result(url, ...call)),
      await result(rig.twin, ...call),
    )
  }
  for (let i = 0; i < 4; i++) await rig.network.block()
  await untilStateSynced(r1)
  await assertServes(r1.url)

  await t.test(
    'an on-demand replica starts at the head without a directory, and ignores shared options',
    async (part) => {
      const port = await freePort()
      const replica = new DroverProcess(
        ...[
          'replica',
          '--join',
          pool.feed,
          '--state=on-demand',
          `--port=${port}`,
          `--listen=${pool.linkOf('light')}`,
        ],
        ...[
          '--trie',
          '--block-history=all',
          '--state-history=all',
          '--snapshots=s3://none',
          '--rpc-threads=1',
        ],
        ...[`--base-datadir=${path('unused')}`, `--state-from=${r1.link}`, ...SMALL],
      )
      part.after(() => replica.kill('SIGKILL'))
      await replica.start()
      await untilLogged(replica, 'starting at the head of a complete replica')
      await assertServes(`http://127.0.0.1:${port}`)
      await rig.network.reorg(2)
      await untilLogged(replica, 'starting over')
      await assertServes(`http://127.0.0.1:${port}`)
      const directory =
        /using a temporary directory.*?path\W+?(\/[^"\s]+)/.exec(replica.log)?.[1] ?? assert.fail(replica.log)
      assert.deepEqual(
        readdirSync(directory).filter((name) => /snapshot|synced/.test(name)),
        [],
      )
      assert.doesNotMatch(replica.log, /state sync|trie|backfill/)
      await replica.stop()
      assert.ok(!existsSync(directory) && !existsSync(path('unused')))
    },
  )
})
