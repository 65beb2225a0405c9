/**
 * Benchmark: the cost of creating snapshots for a replica under full load. A separate process creates one
 * snapshot after another, and is paused in every second round.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { devGenesis } from '#dev/genesis.ts'
import { readGenesis } from '#runtime/genesis-file.ts'
import { createWorld } from '#test/e2e/geth/attached/world.ts'
import { untilLogged } from '#test/e2e/snapshot/commands.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { childrenOf, DroverProcess } from '#test/support/drover-process.ts'
import type { Bench } from './bench.ts'
import { measure, median, startLoad } from './load.ts'
import { M1 } from './m1/blocks.ts'
import { generateFeed } from './m1/generated-feed.ts'
import { usageOfTree } from './process-tree.ts'

const SIZES = { accounts: 20_000, slots: 80_000 }
const CONNECTIONS = 64

export const bench: Bench = {
  name: 'snapshot',
  summary: "a replica's p99 latency and memory under full load, with and without snapshots being created",
  flags: [],
  async run({ quick, log }) {
    await using stack = new AsyncDisposableStack()
    const [dir, world] = [mkdtempSync(join(tmpdir(), 'drover-bench-')), createWorld(SIZES)]
    stack.defer(() => rmSync(dir, { recursive: true }))
    const genesisFile = join(dir, 'genesis.json')
    writeFileSync(genesisFile, JSON.stringify({ ...(devGenesis(1) as object), alloc: world.alloc }))
    const { generation } = generateFeed(readGenesis(genesisFile), M1)
    const cluster = await startCluster({
      dir,
      genesisFile,
      isFromGenesis: true,
      client: [],
      masters: 0,
      replicas: 1,
      onFeed: (log) => log.append([generation]),
    })
    stack.defer(cluster.stop)
    const { process: replica, url } = cluster.replicas[0] as Cluster['replicas'][number]
    await untilLogged(replica, 'caught up with the feed; serving')
    const creator = new DroverProcess(
      'snapshot',
      'create',
      '--datadir',
      join(dir, 'r1'),
      '--snapshots',
      join(dir, 'snapshots'),
      '--interval',
      '1s',
    )
    const signalAll = (signal: 'SIGSTOP' | 'SIGCONT' | 'SIGKILL'): void => {
      creator.signal('SIGSTOP') // so that it neither starts nor reaps a run meanwhile
      for (const { pid } of childrenOf(creator.pid)) process.kill(pid, signal)
      if (creator.isRunning) process.kill(creator.pid as number, signal)
    }
    const cpuSeconds = (): number => usageOfTree(creator.pid ?? 0).cpuSeconds
    stack.defer(() => signalAll('SIGKILL'))
    void creator.start().catch(() => {}) // this command never reports that it is ready
    await untilLogged(creator, 'created and verified snapshot')
    const load = stack.adopt(startLoad({ core: 1 }), (one) => one.close())
    const bodies = Array.from({ length: 5_000 }, (_, id) =>
      JSON.stringify({ jsonrpc: '2.0', id, method: 'eth_getBalance', params: [world.holder(id), 'latest'] }),
    )
    const spec = {
      host: '127.0.0.1',
      port: Number(new URL(url).port),
      connections: CONNECTIONS,
      bodies,
      until: { seconds: 1 },
    }
    const rounds = []
    for (let round = -2; round < (quick ? 10 : 30); round++) {
      const [isCreating, before] = [round % 2 === 0, cpuSeconds()]
      signalAll(isCreating ? 'SIGCONT' : 'SIGSTOP')
      const report = await measure(load, spec, [replica.pid ?? 0])
      const mb =
        Number(/VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${replica.pid}/status`, 'utf8'))?.[1]) / 1_000
      if (round >= 0) rounds.push({ ...report, mb, isCreating, cores: cpuSeconds() - before })
    }
    log(creator.log)
    const rows = [...Map.groupBy(rounds, ({ isCreating }) => isCreating)].map(([isCreating, some]) => {
      const of = (name: 'us' | 'p99Ms' | 'mb' | 'requests' | 'cores'): number =>
        median(some.map((round) => round[name]))
      const figures = {
        us: of('us'),
        'requests/s': of('requests'),
        'p99 ms': of('p99Ms'),
        'resident MB': of('mb'),
        "snapshot's cores": of('cores'),
      }
      return {
        what: 'eth_getBalance',
        server: isCreating ? 'during a snapshot' : 'replica',
        connections: CONNECTIONS,
        ...figures,
      }
    })
    return { rows }
  },
}
