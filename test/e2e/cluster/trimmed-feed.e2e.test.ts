/**
 * A feed host that deletes old records. `drover status` shows the consequence for each store. Killed masters
 * rejoin from their checkpoints. A master without a checkpoint is rejected with a specific error, and can
 * start from a copy of another master's data directory.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { DEV_ACCOUNTS, devGenesis } from '#cli/dev/genesis.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { Anvil } from '#test/support/anvil.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { withFeed, publishedSince } from './published.ts'

const WAIT_MS = 60_000
const KIB = 1_024
const RETAIN_BYTES = 320 * KIB
const TRANSFERS = 100

async function metricAt(url: string, name: string): Promise<number> {
  const text = await (await fetch(`${url}/metrics`)).text()
  return Number(new RegExp(`^${name} (\\S+)$`, 'm').exec(text)?.[1])
}

async function feedBytes(cluster: Cluster): Promise<number> {
  const log = await cluster.openFeed()
  try {
    return (await log.segments()).reduce((sum, { bytes }) => sum + bytes, 0)
  } finally {
    await log.close()
  }
}
const bounds = (cluster: Cluster) => withFeed(cluster, (log) => log.bounds())

test('a cluster survives feed retention and killed masters', {
  ...needs('anvil'),
  timeout: scaled(300_000),
}, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-trimmed-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const anvil = await Anvil.start(genesisFile)
  const cluster = await startCluster({
    client: anvil.webSocket,
    genesisFile,
    isFromGenesis: true,
    dir,
    masters: 2,
    replicas: 1,
    hostOptions: ['--retention-size', `${RETAIN_BYTES}`, '--accept-history-loss'],
  })
  const { masters, gateway, operators } = cluster
  const [m1, m2] = masters as [DroverProcess, DroverProcess]
  const number = async (): Promise<number> => Number(await anvil.rpc('eth_blockNumber'))
  const isServed = async (): Promise<void> => {
    const wanted = await number()
    await waitFor(`block ${wanted}`, WAIT_MS, async () =>
      Number(await result(gateway.url, 'eth_blockNumber')) === wanted ? true : undefined,
    )
  }
  const mine = async (): Promise<void> => {
    const [from, to] = DEV_ACCOUNTS
    const transfer = ['eth_sendTransaction', [{ from, to, value: '0x1', gas: '0x5208' }]] as const
    await resultsOf(
      anvil.http,
      Array.from({ length: TRANSFERS }, () => transfer),
    )
    await anvil.mine()
    await isServed()
  }
  const metric = (index: number, name: string): Promise<number> => metricAt(operators[index] as string, name)
  const bothRanked = (): Promise<true> =>
    waitFor('both masters to have a rank', WAIT_MS, async () => {
      const ranks = await Promise.all([0, 1].map((index) => metric(index, 'drover_master_rank')))
      return ranks.toSorted((a, b) => a - b).join() === '0,1' ? true : undefined
    })
  const status = (): Promise<GatewayStatus> => fetchStatus(gateway.url)
  try {
    await t.test('before any record is deleted, the feed covers all stores', async () => {
      while ((await feedBytes(cluster)) < RETAIN_BYTES / 2) await mine()
      const output = await waitFor('the replica to report its feed coverage', WAIT_MS, async () => {
        const run = await DroverProcess.run('status', '--gateway', gateway.url)
        return /^r1 .* untrimmed /m.test(run.output) ? run.output : undefined
      })
      assert.doesNotMatch(output, /starts at position/)
    })

    const all = operators.join(',')
    await t.test('a master writes a checkpoint to its data directory at each start', async () => {
      const { next } = await bounds(cluster)
      for (const [index, master] of masters.entries()) {
        await master.kill('SIGKILL')
        await master.start()
        await waitFor('a checkpoint', WAIT_MS, async () =>
          (await metric(index, 'drover_master_checkpoint_position')) >= next - 1 ? true : undefined,
        )
      }
      await bothRanked()
      const requested = ['--gateway', gateway.url, '--master', `${all},http://127.0.0.1:1`]
      const { output } = await DroverProcess.run('status', ...requested)
      for (const [index, id] of ['m1', 'm2'].entries()) {
        const [, from] = new RegExp(`^${id} +.+? +(\\d+) +${operators[index]}$`, 'm').exec(output) ?? []
        assert.ok(Number(from) >= next, output)
      }
      assert.match(output, /^– +– +– +– +http:\/\/127\.0\.0\.1:1 is unavailable/m)
    })

    await t.test(
      'after records are deleted, the status reports it and how long each store is covered',
      async () => {
        while ((await bounds(cluster)).first === 0) await mine()
        // The masters' heartbeats fill segments too, so the first position may move at any time.
        await waitFor('the status to report the deletion', WAIT_MS, async () => {
          const { first } = await bounds(cluster)
          const [replica] = (await status()).replicas
          assert.equal(replica?.feedFirst, first)
          assert.ok((replica.feedCoverSeconds ?? 0) > 0, String(replica.feedCoverSeconds))
          const { output } = await DroverProcess.run('status', '--gateway', gateway.url)
          assert.match(output, new RegExp(`starts at position ${first}: a new master needs a snapshot`))
          assert.match(output, /^r1 .* \d+ (s|min|h|d) /m)
          return true
        })
      },
    )

    await t.test("the feed host's metrics count stored, appended and deleted records", async () => {
      const ofHost = (name: string): Promise<number> =>
        metricAt(cluster.feedMetrics, `drover_feed_host_${name}`)
      // Retention drops a segment shortly after the next one is started, and updates the counter afterwards.
      const first = await waitFor('retention to be done', WAIT_MS, async () => {
        const kept = await bounds(cluster)
        assert.equal(await ofHost('first_position'), kept.first)
        assert.ok((await ofHost('pruned_bytes_total')) >= 64 * KIB)
        assert.ok((await ofHost('log_size_bytes')) <= RETAIN_BYTES)
        return kept.first
      })
      const next = await ofHost('next_position')
      assert.ok(next > first && next <= (await bounds(cluster)).next)
      assert.ok((await ofHost('records_appended_total')) >= next)
      assert.ok((await ofHost('segments')) > 1)
      assert.ok((await ofHost('connections')) >= 3) // two masters and a replica
      assert.equal(await (await fetch(`${cluster.feedMetrics}/live`)).text(), 'live')
      assert.equal((await fetch(`${cluster.feedMetrics}/`)).status, 404)
      assert.equal((await fetch(`${cluster.feedMetrics}/metrics`, { method: 'POST' })).status, 405)
    })

    await t.test(
      'both killed masters rejoin the trimmed feed and publish the blocks that they missed',
      async () => {
        const before = await number()
        for (const master of masters) await master.kill('SIGKILL')
        await anvil.mine(3)
        for (const master of masters) await master.start()
        await isServed()
        await bothRanked()
        await mine()
        const { blocks } = await withFeed(cluster, async (log) =>
          publishedSince(log, (await log.bounds()).first),
        )
        for (let at = before; at <= (await number()); at++) {
          const { hash } = await anvil.rpc<{ hash: string }>(
            'eth_getBlockByNumber',
            `0x${at.toString(16)}`,
            false,
          )
          assert.ok(blocks.has(hash), `block ${at} is not on the feed`)
        }
      },
    )

    await t.test(
      'a master without a checkpoint is rejected, and serves from a copy of another master’s data directory',
      async () => {
        await m2.kill('SIGKILL')
        rmSync(join(dir, 'm2', 'feed-checkpoint'))
        await m2.start().catch(() => {})
        const ended = m2.isRunning ? await m2.waitForExit() : 1
        assert.notEqual(ended, 0)
        await m2.waitForLog(/feed\/too-old/)
        await m1.stop()
        rmSync(join(dir, 'm2'), { recursive: true })
        // Node's own copy would write out the holes of the store, and fill the disk.
        execFileSync('cp', ['-R', '--sparse=always', join(dir, 'm1'), join(dir, 'm2')])
        await Promise.all([m1.start(), m2.start()])
        await bothRanked()
        await mine()
      },
    )
  } finally {
    await cluster.stop()
    await anvil.stop()
    rmSync(dir, { recursive: true, force: true })
  }
})
