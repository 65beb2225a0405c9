/**
 * Chaos scenario: disaster recovery of a cluster that runs from genesis on two geth nodes, with snapshots on
 * S3. Snapshot commands are killed and repeated, and the feed is trimmed. Then a master and its node
 * both lose their data directories, and one command restores both without a consensus client.
 */
import assert from 'node:assert/strict'
import { existsSync, globSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { compareChains, compareStates } from '#test/e2e/geth/compare.ts'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import { TRIM_SECRET } from '#test/e2e/geth/attached/pool.ts'
import { Network } from '#test/e2e/geth/network.ts'
import { drover, killedWhen, shellCommandFor, untilLogged, WAIT_MS } from '#test/e2e/snapshot/commands.ts'
import { startS3 } from '#test/e2e/snapshot/s3-server.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { makeBrokers } from '#test/support/kafka-broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import type { ChaosScenario } from './chaos.ts'

const MAIN = process.env['TEST_DROVER_MAIN'] ?? join(import.meta.dirname, '..', '..', 'src', 'cli', 'main.ts')

interface Context {
  readonly network: Network
  readonly cluster: Cluster
  readonly locationArgs: readonly string[]
  readonly stack: AsyncDisposableStack
  readonly log: (line: string) => void
}

export const scenario: ChaosScenario = {
  name: 'recovery',
  summary:
    'killed snapshots and restores, a trimmed feed, and the loss of a machine with a master and its node',
  // `--feed kafka` uses a broker instead of the feed host.
  flags: ['feed'],
  missing: () => needs('geth', 's3').skip,
  async run({ quick, flags, log }) {
    await using stack = new AsyncDisposableStack()
    const network = await Network.start({ clients: 1, blockTimeMs: 500, kind: 'ordinary' })
    stack.defer(() => network.stop())
    const cluster = await startCluster({
      client: [network.builder.webSocket, `ipc:${network.clients[0]?.node.ipc}`],
      genesisFile: network.net.genesisFile,
      isFromGenesis: true,
      masters: 2,
      replicas: 1,
      ...(flags['feed'] === 'kafka' && { feed: await startKafka(stack) }),
      hostOptions: ['--trim-secret', TRIM_SECRET],
    })
    stack.defer(cluster.stop)
    const s3 = await startS3(cluster.dir)
    stack.defer(s3.stop)
    const context = {
      network,
      cluster,
      stack,
      log,
      locationArgs: ['--snapshots', s3.location, '--s3-endpoint', s3.endpoint],
    }
    const kills = await snapshotAndTrim(context)
    const counts = {
      kills,
      ...(await replaceMaster(context, quick ? 10 : 100)),
      compared: await replaceReplicas(context),
    }
    const everything = [...context.locationArgs, '--feed', cluster.feedAddress]
    log(await drover('snapshot', 'list', ...everything))
    log(await drover('status', '--gateway', cluster.gateway.url, ...everything))
    log(await drover('plan', '--gateway', cluster.gateway.url, ...context.locationArgs))
    return {
      verdict: 'a master, its node and two replicas were replaced on a trimmed feed',
      violations: [],
      counts,
    }
  },
}

/**
 * Takes snapshots and trims the feed. The cluster's replica stays stopped throughout, so the feed drops
 * records that it needs. Returns the number of kills.
 */
async function snapshotAndTrim({ network, cluster, locationArgs, log }: Context): Promise<number> {
  const { dir, feedAddress } = cluster
  await network.block()
  await untilAtHead(cluster.gateway.url, network)
  await cluster.replicas[0]?.process.stop()
  for (let i = 0; i < 40; i++) await network.block()
  const common = [...locationArgs, '--feed', feedAddress]
  const create = [
    'snapshot',
    'create',
    ...common,
    '--datadir',
    join(dir, 'own'),
    '--run-replica',
    '--',
    '--genesis',
    network.net.genesisFile,
  ]
  const objects = (kind: string): number => globSync(join(dir, 'bucket', 'snapshots', kind, '*')).length
  network.begin()
  const kills = [await killedWhen(() => objects('chunks') > 1, ...create)]
  await waitFor(
    'its replica to exit',
    WAIT_MS,
    () => !existsSync(join(dir, 'own', 'replica.lock')) || undefined,
  )
  log(await drover(...create))
  await network.quiet()
  const restore = ['snapshot', 'restore', ...locationArgs, '--datadir', join(dir, 'restored'), '--trie']
  kills.push(await killedWhen(() => existsSync(join(dir, 'restored', 'store', 'data.mdb')), ...restore))
  log(await drover(...restore))
  log(await drover('check', '--datadir', join(dir, 'restored')))
  const trimmed = await drover(
    'snapshot',
    'retain',
    ...common,
    '--datadir',
    dir,
    '--retention-time',
    '0s',
    '--trim-secret',
    TRIM_SECRET,
  )
  assert.match(trimmed, /^trimmed [1-9]\d* records/m)
  return kills.filter(Boolean).length
}

async function replaceMaster({ network, cluster, locationArgs, stack, log }: Context, blocks: number) {
  const [client, old, port] = [
    network.clients[0] as DrivenClient,
    cluster.masters[1] as DroverProcess,
    `${cluster.operators[1]}`,
  ]
  const { node } = client
  const folder = [...locationArgs, '--client-datadir', node.settings.dir]
  const start = ['--client-start', await shellCommandFor(() => node.start(), stack)]
  const stop = [
    '--client',
    `ipc:${node.ipc}`,
    '--client-stop',
    await shellCommandFor(() => node.stop(), stack),
  ]
  assert.match((await DroverProcess.run('snapshot', 'client', ...folder)).output, /stop the node first/)
  client.hold()
  log(
    await drover(
      'maintain',
      '--master',
      port,
      '--wait',
      '1m',
      '--',
      process.execPath,
      MAIN,
      'snapshot',
      'client',
      ...folder,
      ...stop,
      ...start,
    ),
  )
  await Promise.all([old.kill('SIGKILL'), node.stop('SIGKILL')])
  for (const path of [node.settings.dir, join(cluster.dir, 'm2')]) rmSync(path, { recursive: true })
  for (let i = 0; i < blocks; i++) await network.block()

  const engine = ['--engine', `http://127.0.0.1:${node.ports.auth}`, '--engine-jwt', node.settings.jwtFile]
  const master = new DroverProcess(...old.args, ...folder, ...start, ...engine)
  stack.defer(() => master.stop())
  const startedMs = performance.now()
  await master.start()
  await untilAtHead(node.http, network).catch(() => assert.fail(master.log))
  const clientMs = Math.round(performance.now() - startedMs)
  await waitFor('the master', WAIT_MS, async () => (await fetch(`${port}/ready`)).ok || undefined)
  const masterMs = Math.round(performance.now() - startedMs)
  // From now on, blocks can come from the new master only.
  await cluster.master.stop()
  client.release()
  await network.block()
  return { blocksBehind: blocks, clientMs, masterMs }
}

/** Replaces the replicas, and returns the number of values that were compared with geth's. */
async function replaceReplicas({ network, cluster, locationArgs, stack }: Context): Promise<number> {
  const { process: old, url } = cluster.replicas[0] as Cluster['replicas'][number]
  const restored = old.args.with(old.args.indexOf('--datadir') + 1, join(cluster.dir, 'restored'))
  const [withTrie, tooOld] = [
    new DroverProcess(...restored, '--trie'),
    new DroverProcess(...old.args, ...locationArgs),
  ]
  const head = network.chain.length
  let compared = 0
  for (const replica of [withTrie, tooOld]) {
    await withTrie.stop()
    stack.defer(() => replica.stop())
    await replica.start()
    await untilAtHead(url, network).catch(() => assert.fail(replica.log))
    await compareChains(network.builder, url, 0, 12)
    compared += await compareStates(network.builder, url, head - 1, head)
  }
  await untilLogged(tooOld, 'feed has been trimmed past the stored position')
  return compared
}

async function startKafka(stack: AsyncDisposableStack): Promise<string> {
  const { brokers, end } = await makeBrokers(1)
  stack.defer(end)
  await brokers[0]?.start()
  return `kafka://${brokers[0]?.address}/recovery`
}

async function untilAtHead(url: string, { chain }: Network): Promise<void> {
  await waitFor(
    `${url} at the head`,
    WAIT_MS,
    async () => Number(await result(url, 'eth_blockNumber')) === chain.length || undefined,
  )
}
