/**
 * Disaster recovery of a cluster that runs from genesis on two geth nodes, with snapshots on
 * S3. Snapshot commands are killed and repeated, and the feed is trimmed. Then a master and its node
 * both lose their data directories. The master restores a snapshot, and catches the node's backup up without a
 * consensus client.
 */
import assert from 'node:assert/strict'
import { existsSync, globSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { compareChains, compareStates } from '#test/e2e/geth/compare.ts'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import { TRIM_SECRET } from '#test/e2e/geth/attached/pool.ts'
import { Network } from '#test/e2e/geth/network.ts'
import { backUpNode, drover, killedWhen, untilLogged, WAIT_MS } from '#test/e2e/snapshot/commands.ts'
import { startS3 } from '#test/e2e/snapshot/s3-server.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { makeBrokers } from '#test/support/kafka-broker.ts'
import { waitFor } from '#test/support/wait.ts'
import { Clients } from '#test/consistency/clients.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { sized } from '#test/support/size.ts'
import type { Context, Stack, Violations } from './chaos.ts'

interface Scene {
  readonly network: Network
  readonly cluster: Cluster
  readonly locationArgs: readonly string[]
  readonly ends: AsyncDisposableStack
  readonly log: (line: string) => void
}

export async function recover(stack: Stack, { ends, log }: Context): Promise<Violations> {
  const network = await Network.start({ clients: 1, blockTimeMs: 500, kind: 'ordinary' })
  ends.defer(() => network.stop())
  const cluster = await startCluster({
    client: [network.builder.webSocket, `ipc:${network.clients[0]?.node.ipc}`],
    genesisFile: network.net.genesisFile,
    isFromGenesis: true,
    masters: 2,
    replicas: 1,
    ...(stack === 'kafka' && { feed: await startKafka(ends) }),
    hostOptions: ['--trim-secret', TRIM_SECRET],
  })
  ends.defer(cluster.stop)
  const s3 = await startS3(cluster.dir)
  ends.defer(s3.stop)
  const scene = {
    network,
    cluster,
    ends,
    log,
    locationArgs: ['--snapshots', s3.location, '--s3-endpoint', s3.endpoint],
  }
  const callers = new Clients({
    urls: [cluster.gateway.url],
    reference: network.builder.http,
    account: new Wallet('payer').address,
    clients: 2,
    pauseMs: 250,
  })
  ends.defer(async () => void (await callers.stop()))
  const kills = await snapshotAndTrim(scene)
  const counts = {
    kills,
    ...(await replaceMaster(scene, sized(10, 100))),
    compared: await replaceReplicas(scene),
  }
  const everything = [...scene.locationArgs, '--feed', cluster.feedAddress]
  log(await drover('snapshot', 'list', ...everything))
  log(await drover('status', '--gateway', cluster.gateway.url, ...everything))
  log(await drover('plan', '--gateway', cluster.gateway.url, ...scene.locationArgs))
  log(JSON.stringify(counts))
  return (await callers.stop()).violations
}

/**
 * Takes snapshots and trims the feed. The cluster's replica stays stopped throughout, so the feed drops
 * records that it needs. Returns the number of kills.
 */
async function snapshotAndTrim({ network, cluster, locationArgs, log }: Scene): Promise<number> {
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

async function replaceMaster({ network, cluster, locationArgs, ends }: Scene, blocks: number) {
  const client = network.clients[0] as DrivenClient
  const old = cluster.masters[1] as DroverProcess
  const port = `${cluster.operators[1]}`
  const { node } = client
  client.hold()
  const restoreNode = await backUpNode(node, port, ends)
  await Promise.all([old.kill('SIGKILL'), node.stop('SIGKILL')])
  rmSync(join(cluster.dir, 'm2'), { recursive: true })
  for (let i = 0; i < blocks; i++) await network.block()

  const engine = ['--engine', `http://127.0.0.1:${node.ports.auth}`, '--engine-jwt', node.settings.jwtFile]
  const master = new DroverProcess(...old.args, ...locationArgs, ...engine)
  ends.defer(() => master.stop())
  const startedMs = performance.now()
  await restoreNode()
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
async function replaceReplicas({ network, cluster, locationArgs, ends }: Scene): Promise<number> {
  const { process: old, url } = cluster.replicas[0] as Cluster['replicas'][number]
  const restored = old.args.with(old.args.indexOf('--datadir') + 1, join(cluster.dir, 'restored'))
  const withTrie = new DroverProcess(...restored, '--trie')
  const tooOld = new DroverProcess(...old.args, ...locationArgs)
  const head = network.chain.length
  let compared = 0
  for (const replica of [withTrie, tooOld]) {
    await withTrie.stop()
    ends.defer(() => replica.stop())
    await replica.start()
    await untilAtHead(url, network).catch(() => assert.fail(replica.log))
    await compareChains(network.builder, url, 0, 12)
    compared += await compareStates(network.builder, url, head - 1, head)
  }
  await untilLogged(tooOld, 'feed has been trimmed past the stored position')
  return compared
}

async function startKafka(ends: AsyncDisposableStack): Promise<string> {
  const { brokers, end } = await makeBrokers(1)
  ends.defer(end)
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
