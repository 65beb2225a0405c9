/** A cluster of release 0.4.0 is upgraded, rolled back and upgraded again, before its state history is sealed. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { below } from '#test/bench/workload/world.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { assertResults, openHistory, stateFrom, syncFrom } from './cluster.ts'

const PROJECT = join(import.meta.dirname, '..', '..', '..')
const RELEASE_0_4_0 = 'e855fd146'

// Release 0.4.0 creates no secret of its own.
process.env.DROVER_SECRET = 'a secret that both releases have'

/** Installs release 0.4.0 from the project's history. */
function installOldRelease(dir: string): string {
  mkdirSync(dir)
  execFileSync('git', ['archive', '--output', `${dir}.tar`, RELEASE_0_4_0], { cwd: PROJECT })
  execFileSync('tar', ['-xf', `${dir}.tar`], { cwd: dir })
  execFileSync('npm', ['install', '--omit=dev', '--no-audit', '--no-fund'], { cwd: dir })
  return dir
}

test(
  'history is sealed only after drover feed upgrade, and a rollback before that loses nothing',
  needs('geth'),
  async (t) => {
    const { chain, cluster, node } = await openHistory(t, {
      nodes: [{ args: ['--maxpeers', '5'] }],
      cancunAt: 0,
      blocks: 40,
    })
    const old = installOldRelease(join(cluster.dir, 'old'))
    const storage = ['--snapshots', join(cluster.dir, 'snapshots')]
    const upgrade = ['feed', 'upgrade', '--feed', cluster.feed, '--gateway']

    cluster.release = old
    await cluster.start(node.http)
    const replica = await cluster.addReplica('r1', '--state-history', 'all', ...(await syncFrom(node)))
    await replica.process.waitForLog(/state sync complete/)
    const oldest = await stateFrom(replica.url)

    const segments = join(replica.dir, 'history', 'segments')
    const countSegments = (): number => (existsSync(segments) ? readdirSync(segments).length : 0)
    const grow = async (blocks: number): Promise<void> => {
      await chain.grow(blocks)
      await cluster.until(
        'the head',
        async () => Number(await result(cluster.url, 'eth_blockNumber')) === chain.head,
      )
    }
    const restart = async (processes: readonly DroverProcess[], release: string): Promise<void> => {
      cluster.release = release
      for (const process of processes) {
        await process.stop()
        await process.from(release).start()
      }
      await grow(1)
    }
    // The replica's own port forwards nothing to the node.
    const assertHistory = async (from: number): Promise<void> => {
      const prng = createPrng(chain.head)
      const reads = Array.from({ length: 300 }, () =>
        chain.draw(prng, from + below(prng, chain.head - from), 'reads'),
      )
      await assertResults(replica.url, reads, await resultsOf(node.http, reads))
    }
    const snapshot = () =>
      chain.growDuring(
        cluster.run('snapshot', 'create', '--datadir', replica.dir, ...storage, '--duty-cycle', '100'),
      )

    await grow(100)
    await snapshot()

    // After the upgrade, everything is still written as release 0.4.0 reads it.
    await restart([replica.process], PROJECT)
    assert.equal(await stateFrom(cluster.url), oldest)
    await restart(cluster.others, PROJECT)
    await grow(140)
    assert.doesNotMatch(await snapshot(), /state history/)
    assert.match(await cluster.status(), /drover feed upgrade/)
    assert.equal(countSegments(), 0)

    await restart([replica.process], old)
    await cluster.run('snapshot', 'prune', ...storage, '--keep', '1')
    await cluster.run('snapshot', 'verify', ...storage)
    await assertHistory(oldest)
    const refused = await DroverProcess.run(...upgrade, cluster.url)
    assert.notEqual(refused.code, 0)
    assert.match(refused.output, /r1 supports schemas up to 2/)

    // The conversion survives a kill.
    await restart([replica.process], PROJECT)
    await cluster.run(...upgrade, cluster.url)
    await cluster.until('a segment', () => countSegments() > 0)
    await replica.process.kill('SIGKILL')
    await restart([replica.process], PROJECT)
    await cluster.until('all segments', () => countSegments() === 2)
    await assertHistory(oldest)
    assert.match(await snapshot(), new RegExp(`includes the state history from block ${oldest}`))
    assert.doesNotMatch(await cluster.status(), /drover feed upgrade/)

    // Release 0.4.0 cannot read that snapshot, and so deletes none of its chunks.
    assert.notEqual(
      (await DroverProcess.runFrom(old, 'snapshot', 'prune', ...storage, '--keep', '1')).code,
      0,
    )
    await cluster.run('snapshot', 'verify', ...storage)

    // The window dates from release 0.4.0, so the import waits for the operator, even on a new replica.
    const added = await cluster.addReplica('r2', '--state-history', 'all')
    await added.process.waitForLog(/drover state import history gets it/)
    for (const { process } of [replica, added]) assert.doesNotMatch(process.log, /importing state history/)
    await cluster.run('state', 'import', '--datadir', replica.dir, 'history')
    await cluster.untilStateFrom(0, replica.url)
    await assertHistory(0)
  },
)
