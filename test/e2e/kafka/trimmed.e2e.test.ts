/** Killed masters use their checkpoints to rejoin a Kafka topic whose oldest records were deleted. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { devGenesis } from '#cli/dev/genesis.ts'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { withFeed, publishedSince } from '#test/e2e/cluster/published.ts'
import { Anvil } from '#test/support/anvil.ts'
import { startCluster } from '#test/support/cluster.ts'
import { type KafkaBroker, makeBrokers } from '#test/support/kafka-broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000

test('killed masters rejoin a trimmed Kafka topic from their checkpoints', {
  ...needs('kafka', 'anvil'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(400_000),
}, async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-trimmed-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const { brokers, end } = await makeBrokers(1)
  const broker = brokers[0] as KafkaBroker
  await broker.start()
  const anvil = await Anvil.start(genesisFile, '--block-time', '0.3')
  const feed = `kafka://${broker.address}/trimmed`
  const cluster = await startCluster({
    client: anvil.webSocket,
    genesisFile,
    isFromGenesis: true,
    masters: 2,
    replicas: 1,
    feed,
  })
  const { masters, operators, gateway } = cluster
  const metric = async (index: number, name: string): Promise<number> => {
    const text = await (await fetch(`${operators[index]}/metrics`)).text()
    return Number(new RegExp(`^${name} (\\S+)$`, 'm').exec(text)?.[1])
  }
  const bothRanked = (): Promise<true> =>
    waitFor('both masters to have a rank', WAIT_MS, async () => {
      const ranks = await Promise.all([0, 1].map((index) => metric(index, 'drover_master_rank')))
      return ranks.toSorted((a, b) => a - b).join() === '0,1' ? true : undefined
    })
  try {
    await waitForNewBlocks(gateway.url, 5)
    const kept: number[] = []
    for (const [index, master] of masters.entries()) {
      const { next } = await withFeed(cluster, (log) => log.bounds())
      await master.kill('SIGKILL')
      await master.start()
      const position = await waitFor('a checkpoint', WAIT_MS, async () => {
        const at = await metric(index, 'drover_master_checkpoint_position')
        return at >= next - 1 ? at : undefined
      })
      kept.push(position)
    }
    await bothRanked()
    await waitForNewBlocks(gateway.url, 3)
    const before = Math.min(...kept) + 1
    await waitFor('the replica to pass the records that will be deleted', WAIT_MS, async () => {
      const [replica] = (await fetchStatus(gateway.url)).replicas
      return (replica?.position ?? -1) >= before || undefined
    })
    const log = await cluster.openFeed()
    assert.equal((await log.trim(before)).first, before)
    await log.close()
    for (const master of masters) await master.kill('SIGKILL')
    const { next } = await withFeed(cluster, (feedLog) => feedLog.bounds())
    for (const master of masters) await master.start()
    await waitForNewBlocks(gateway.url, 5)
    await bothRanked()
    // A lagging gateway could advance on older blocks alone, so check the feed.
    await waitFor('five blocks from the restarted masters on the feed', WAIT_MS, async () => {
      const { blocks } = await withFeed(cluster, (feedLog) => publishedSince(feedLog, next))
      return blocks.size >= 5 || undefined
    })
  } finally {
    await cluster.stop()
    await anvil.stop()
    await end()
    rmSync(dir, { recursive: true, force: true })
  }
})
