/**
 * One process of each role follows very many small blocks, with reorgs and callers (test/chaos/README.md#age-test).
 * Histories and caches are small, so that all are full in the first half, and whatever still grows in the second is a leak.
 */
import { appendFileSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { directoryBytes, processUsage } from '#base/io/node/process/usage.ts'
import { messageOf } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { Context, Violations } from '#test/chaos/chaos.ts'
import { failuresOf, processesOf } from '#test/chaos/processes.ts'
import { SYNC_PROGRESS_METRIC } from '#test/e2e/geth/attached/pool.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'
import { Callers } from './callers.ts'
import { FINALITY_BLOCKS, SmallChain } from './chain.ts'
import { describeLevel, levelsOf, type Sample } from './levels.ts'

const BLOCKS = sized(1_500, 50_000)
/** In a short run, caches are still filling and V8 is still compiling. */
const JUDGED = sized(['descriptors'], ['descriptors', 'memory', 'disk', 'cost'])
const EVERY_BLOCKS = { request: 2, visitor: 50, reorg: 100, sample: 125, progress: 2_500 }
/** How far the node may be ahead of the served head. */
const LEAD_BLOCKS = 12
const CACHE = ['--cache-size', '2MB']
const START_MS = 120_000
const VIOLATIONS_MAX = 100
const MIB = 2 ** 20
/** The data directory of each role that has one. */
const DIRECTORIES: Readonly<Record<string, string>> = { feed: 'feed', master: 'm1', replica: 'r1' }

export async function age({ seed, dir, ends, log }: Context): Promise<Violations> {
  const prng = createPrng(`age ${seed}`)
  const chain = await SmallChain.start(prng, ends)
  while (chain.head.number < 2 * FINALITY_BLOCKS) await chain.extend()
  const cluster = await startShortCluster(chain, ends)
  ends.defer(() => {
    for (const { args, log } of processesOf(cluster)) writeFileSync(join(dir, `${args[0]}.log`), log)
  })
  const callers = new Callers(cluster.gateway.url, chain, createPrng(`callers ${seed}`))
  ends.defer(() => callers.stop())
  await callers.start()

  const samples: Sample[] = []
  const violations: string[] = []
  const takeSample = sampler(cluster)
  try {
    let request = Promise.resolve()
    for (let block = 1; block <= BLOCKS && violations.length < VIOLATIONS_MAX; block++) {
      const isDue = (step: keyof typeof EVERY_BLOCKS): boolean => block % EVERY_BLOCKS[step] === 0
      if (isDue('reorg')) {
        await callers.waitForHead(chain.head.number)
        await chain.reorg(prng.pick([1, 1, 2, 5]))
      }
      await chain.extend()
      await callers.waitForHead(chain.head.number - LEAD_BLOCKS)

      if (isDue('visitor')) await callers.replaceVisitor()
      if (isDue('request')) {
        await request
        request = callers.request()
      }
      if (!isDue('sample')) continue

      await request
      samples.push(await takeSample(block))
      appendFileSync(join(dir, 'samples.jsonl'), `${JSON.stringify(samples.at(-1))}\n`)
      violations.push(...callers.collect(), ...processesOf(cluster).flatMap(failuresOf))
      if (isDue('progress')) log(JSON.stringify(samples.at(-1)))
    }
  } catch (error) {
    violations.push(`the run ended early: ${messageOf(error)}`)
  }

  for (const level of levelsOf(samples, BLOCKS)) {
    const isJudged = JUDGED.includes(level.resource)
    log(`${describeLevel(level)}${isJudged ? '' : ', not judged in so short a run'}`)
    if (isJudged && !level.isLevel) violations.push(describeLevel(level))
  }
  log(JSON.stringify(callers.counts))
  return [...new Set(violations)]
}

/** Starts a cluster with short histories, and waits until the replica and the master's local store have all state. */
async function startShortCluster({ net, node }: SmallChain, ends: AsyncDisposableStack): Promise<Cluster> {
  const cluster = await startCluster({
    dir: net.dir,
    client: `ipc:${node.ipc}`,
    genesisFile: net.genesisFile,
    replicas: 1,
    horizon: 200,
    hostOptions: ['--retention-size', '4MB', '--accept-history-loss'],
    masterOptions: () => ['--state-from', `unix:${join(net.dir, 'r1.sock')}`],
    replicaOptions: ['--state', 'from-node', '--block-history', '400', ...CACHE],
    gatewayOptions: CACHE,
  })
  ends.defer(() => cluster.stop())

  for (const [url, metric] of [
    [cluster.replicas[0]?.url, SYNC_PROGRESS_METRIC],
    [cluster.operators[0], 'drover_master_local_proving'],
  ])
    await waitFor(`${metric} to be 1`, START_MS, async () => {
      const text = await (await fetch(`${url}/metrics`)).text()
      return text.includes(`\n${metric} 1\n`) || undefined
    })
  return cluster
}

/** Returns a function that takes a sample, whose CPU times are for the blocks since the previous one. */
function sampler(cluster: Cluster): (block: number) => Promise<Sample> {
  const earlierSeconds = new Map<number | undefined, number>()
  const msPerBlock = (pid: number | undefined): number => {
    const seconds = processUsage(pid ?? 0)?.cpuSeconds ?? Number.NaN
    const spent = seconds - (earlierSeconds.get(pid) ?? 0)
    earlierSeconds.set(pid, seconds)
    return Math.round((100_000 * spent) / EVERY_BLOCKS.sample) / 100
  }

  return async (block) => {
    const roles: Record<string, Sample['roles'][string]> = {}
    for (const { args, pid } of processesOf(cluster)) {
      const role = args[0] as string
      const directory = DIRECTORIES[role]
      roles[role] = {
        memory: Math.round((processUsage(pid ?? 0)?.memoryBytes ?? Number.NaN) / MIB),
        descriptors: readdirSync(`/proc/${pid}/fd`).length,
        cost: msPerBlock(pid),
        ...(directory && { disk: (await directoryBytes(join(cluster.dir, directory))) / MIB }),
      }
    }
    return { block, ownCpuMs: msPerBlock(process.pid), roles }
  }
}
