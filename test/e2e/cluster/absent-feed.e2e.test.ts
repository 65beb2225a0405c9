/** A feed host that starts without its mount serves a new, empty feed. That costs no member its data. */
import assert from 'node:assert/strict'
import { existsSync, mkdtempDisposableSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { devGenesis } from '#cli/dev/genesis.ts'
import { Anvil } from '#test/support/anvil.ts'
import { startCluster } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { waitForNewBlocks } from './assertions.ts'

const WAIT_MS = 60_000

test(
  'a master keeps its data beside an empty feed, and resumes when the old one returns',
  needs('anvil'),
  async () => {
    await using ends = new AsyncDisposableStack()
    const dir = ends.use(mkdtempDisposableSync(join(tmpdir(), 'drover-absent-feed-'))).path
    const genesisFile = join(dir, 'genesis.json')
    writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
    const anvil = await Anvil.start(genesisFile, '--block-time', '0.2')
    ends.defer(() => anvil.stop())
    const cluster = await startCluster({
      client: anvil.webSocket,
      genesisFile,
      isFromGenesis: true,
      replicas: 1,
      dir,
    })
    ends.defer(() => cluster.stop())
    const { feed, master, gateway } = cluster
    const [replica] = cluster.replicas
    assert.ok(replica)
    await waitForNewBlocks(gateway.url, 3)
    await waitFor('a checkpoint', WAIT_MS, () => existsSync(join(dir, 'm1', 'feed-checkpoint')) || undefined)

    // The running master meets the empty feed, and exits.
    await feed.stop()
    renameSync(join(dir, 'feed'), join(dir, 'unmounted'))
    await feed.start()
    await master.waitForExit()
    assert.doesNotMatch(master.log, /deleted the local store/)

    // After its restart, it writes nothing there.
    await master.start()
    await master.waitForLog(/is not the one that this master has written/)
    await master.waitForLog(/serving gateways from the feed checkpoint/)
    const empty = await cluster.openFeed()
    assert.deepEqual(await empty.bounds(), { first: 0, next: 0 })
    await empty.close()

    await Promise.all([feed.stop(), replica.process.stop()])
    rmSync(join(dir, 'feed'), { recursive: true })
    renameSync(join(dir, 'unmounted'), join(dir, 'feed'))
    await feed.start()
    await replica.process.start()
    await waitForNewBlocks(replica.url, 10)
    assert.match(master.log, /resuming feed from checkpoint/)
    assert.doesNotMatch(master.log, /deleted the local store/)
  },
)
