/** Damaged stores in a cluster that starts at genesis. `npm run test:chaos -- corruption` covers attached ones. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { existsSync, truncateSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { dataFile, PAGE_BYTES, readLastCommit, withFile } from '#store/lmdb/data-file.ts'
import { markDamaged } from '#store/lmdb/set-aside.ts'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { WAIT_MS } from '#test/e2e/snapshot/commands.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

test(
  'stores from genesis survive kills, and are rebuilt from the feed if damaged',
  needs('geth'),
  async (t) => {
    const rig = await startAttachedRig({ accounts: 50, slots: 150, seed: 'damage', history: 2 })
    t.after(rig.stop)
    const { dir, replicas, master, stop } = await startCluster({
      client: rig.socket,
      genesisFile: rig.genesisFile,
      isFromGenesis: true,
      replicas: 1,
      replicaOptions: ['--compute-threads', '0'],
    })
    t.after(stop)
    const { process: replica, url } = replicas[0] ?? assert.fail()
    const store = join(dir, 'r1', 'store')
    const localStore = join(dir, 'm1', 'local-store', 'store')
    const headAt = (at: string) => result(at, 'eth_getBlockByNumber', ['latest', true])
    const servesNewBlock = async (): Promise<void> => {
      await rig.network.block()
      const head = await headAt(rig.twin)
      await waitFor('the new block', WAIT_MS, async () => (assert.deepEqual(await headAt(url), head), true))
    }
    await servesNewBlock()

    for (let kills = 0; kills < 4; kills++) {
      await replica.kill('SIGKILL')
      await replica.start()
    }
    await servesNewBlock()
    assert.doesNotMatch(replica.log, /store\/damaged/)

    withFile(dataFile(localStore), 'r+', (file) => {
      const zeros = Buffer.alloc(readLastCommit(localStore, file).usedBytes - 2 * PAGE_BYTES)
      writeSync(file, zeros, 0, zeros.length, 2 * PAGE_BYTES)
    })
    await servesNewBlock()
    await waitFor('the repair', WAIT_MS, () => existsSync(join(localStore, 'repaired')) || undefined)
    assert.ok(master.isRunning)

    for (const [damage, reason] of [
      [() => markDamaged(store, 'found by another process'), /being replaced.*another process/],
      [() => truncateSync(dataFile(store), 3 * PAGE_BYTES), /being replaced.*is damaged/],
    ] as const) {
      damage()
      await rig.network.block() // otherwise only the next scrub reads the file
      await replica.waitForExit()
      await replica.start()
      await replica.waitForLog(reason)
      await servesNewBlock()
      await waitFor('the repair', WAIT_MS, () => !existsSync(join(store, 'refilling')) || undefined)
    }
  },
)
