/**
 * The setup with Drover: a master, a replica and a gateway beside each node. The replicas have the full state and
 * all blocks, as the nodes do. Whatever is measured has its default settings, including caches and local proving.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { FULL_SPEED, type Member, metricOf, until } from '#test/bench/workload/deployment.ts'
import { startGatewayGroup } from '#test/e2e/cluster/gateway-group.ts'
import { SYNC_PROGRESS_METRIC } from '#test/e2e/geth/attached/pool.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import type { Chain } from './chain.ts'
import { PROXY_TIMEOUT_S, type Setup, startBalancer } from './setup.ts'

const ALL_BLOCKS = ['--block-history', 'all']
/** The default of `--state-history`, which test clusters shorten. */
const STATE_HISTORY_BLOCKS = 10_000

export async function startDrover(
  { bed, network }: Chain,
  runDir: string,
  ends: AsyncDisposableStack,
): Promise<Setup & { readonly cluster: Cluster }> {
  const dir = join(runDir, 'drover')
  mkdirSync(dir)
  const cluster = await startCluster({
    client: network.clients.map(({ node }) => `ipc:${node.ipc}`),
    genesisFile: join(bed.dir, 'genesis.json'),
    masters: 2,
    replicas: 2,
    horizon: STATE_HISTORY_BLOCKS,
    // Only these first copies, which are not measured, run at full speed.
    masterOptions: () => ['--state-from', `unix:${join(dir, 'r1.sock')}`, ...FULL_SPEED],
    replicaOptions: ['--state=sync', ...ALL_BLOCKS, ...FULL_SPEED],
    dir,
  })
  ends.defer(() => cluster.stop())
  await cluster.gateway.process.stop()
  const { urls, gateways } = ends.use(await startGatewayGroup([cluster], { gateways: [[], []] }))
  const replicas = cluster.replicas.map(({ process }) => process)
  const machines = [0, 1].map((i) => [cluster.masters[i], replicas[i], gateways[i]] as DroverProcess[])
  ends.defer(() => {
    for (const { args, log } of machines.flat()) writeFileSync(join(dir, `${args[2]}.log`), log)
  })
  for (const [i, replica] of cluster.replicas.entries()) await untilFull({ id: `r${i + 1}`, ...replica })
  for (const [i, process] of cluster.masters.entries()) {
    const master = { id: `m${i + 1}`, process, url: cluster.operators[i] as string }
    await until(
      master,
      'prove locally',
      async () => (await metricOf(master, 'drover_master_local_proving')) === 1,
    )
  }
  return {
    name: 'Drover',
    hasJit: true,
    cluster,
    balancer: ends.use(await startBalancer(urls, runDir, { checkPath: '/ready', timeoutS: PROXY_TIMEOUT_S })),
    urls,
    machines,
    pids: () => [...gateways, ...replicas].map(({ pid }) => pid as number),
  }
}

/** Starts a replica with an empty data directory, which copies the state of the first one. */
export async function addReplica({ dir, feedAddress }: Cluster, ends: AsyncDisposableStack): Promise<Member> {
  const port = await freePort()
  const link = (id: string): string => `unix:${join(dir, `${id}.sock`)}`
  const process = new DroverProcess(
    ...['replica', '--id', 'r3', '--datadir', join(dir, 'r3'), '--port', `${port}`, '--listen', link('r3')],
    ...['--feed', feedAddress, '--masters', `${link('m1')},${link('m2')}`, '--state-from', link('r1')],
    ...[...ALL_BLOCKS, '--min-free-disk', '0'],
  )
  ends.defer(() => process.stop())
  await process.start()
  return { id: 'r3', process, url: `http://127.0.0.1:${port}` }
}

export async function untilFull(replica: Member): Promise<void> {
  await until(replica, 'sync the state', async () => (await metricOf(replica, SYNC_PROGRESS_METRIC)) === 1)
  await until(replica, 'backfill', () => replica.process.log.includes('backfill complete'))
}
