/**
 * The cluster of the production guide runs under traffic, with blocks as fast as it serves
 * them (test/chaos/README.md#soak-test).
 *
 * The run has three parts of equal length. Every process is restarted in the first and none afterwards, so that the other
 * two compare the same processes at different ages. Each of those two has an upgrade of one node.
 */
import { appendFileSync, statfsSync, writeFileSync } from 'node:fs'
import { availableParallelism, tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#base/lib/fault.ts'
import { OLD_GETH } from '#test/support/prerequisites.ts'
import type { Context, Stack, Violations } from '#test/chaos/chaos.ts'
import { sized } from '#test/support/size.ts'
import { ProductionCluster } from './cluster.ts'
import { Load } from './load.ts'
import { plotSamples } from './plot.ts'
import { compareThirds, describeGrowth, isLeak, type Sample } from './samples.ts'

/** Caches are still filling in a shorter run, and V8 is still compiling, so its memory is only reported. */
const MEMORY_MINUTES_MIN = 60
/** More frequent snapshots and trims would run back to back. */
const INTERVAL_MS_MIN = 30_000
/** Traffic is sent at a fixed rate, so too much of it would leave no CPU time for blocks and snapshots. */
const TRAFFIC_SPEED = Math.min(10, availableParallelism())
const GIB = 2 ** 30
/** The run ends early rather than fill the disk. */
const DISK = { usedMax: 20 * GIB, freeMin: 2 * GIB }
/** The run ends early after this many, because it has failed and they are kept in memory. */
const VIOLATIONS_MAX = 1_000
const PROGRESS_EVERY_SAMPLES = 30

export async function soak(stack: Stack, { dir, ends, log }: Context): Promise<Violations> {
  const minutes = sized(2, 120)
  const thirdMs = (minutes * 60_000) / 3
  const cluster = await ProductionCluster.start(
    {
      stack,
      dir,
      // Machines take turns only if a snapshot, which waits for finality, ends before the next is due.
      snapshotEveryMs: Math.max(INTERVAL_MS_MIN, thirdMs / 20),
      retentionMs: Math.max(INTERVAL_MS_MIN, thirdMs / 20),
      chain: {
        finalizedBehind: sized(10, 64),
        reorgDepths: [1, 2, 1, 5],
        isRealTime: false,
        clientGeth: OLD_GETH,
      },
    },
    ends,
  )
  await cluster.waitUntilHealthy()
  for (const problem of cluster.readLogs()) log(`during the start, ${problem}`)
  const load = await Load.start(cluster, TRAFFIC_SPEED)
  const recorder = new Recorder({ cluster, load, dir, log })
  const over = new AbortController()
  const sampling = recorder.run(sized(3_000, 10_000), over.signal)

  const steps = [
    async () => {
      await cluster.waitForTrim()
      await recorder.during('restart node1', () => cluster.restart('node1'))
      await recorder.during('node2 down until trimmed', () => cluster.restartAfterTrim('node2'))
      await recorder.during('restart node3', () => cluster.restart('node3'))
    },
    () => recorder.during('upgrade geth on node1', () => cluster.upgradeNode('node1')),
    () => recorder.during('upgrade geth on node2', () => cluster.upgradeNode('node2')),
  ]
  const follow = async (): Promise<void> => {
    for (const [i, step] of steps.entries()) {
      recorder.third = i + 1
      const end = sleep(thirdMs, undefined, over).catch(() => {})
      if (i > 0) await sleep(thirdMs / 4, undefined, over)
      await Promise.all([step(), cluster.waitForTrim(), end])
    }
    await cluster.waitUntilHealthy()
  }
  await Promise.race([follow(), sampling, load.producing]).catch((error) =>
    recorder.violate(`the run ended early: ${messageOf(error)}`),
  )
  over.abort()
  await sampling.catch(() => {}) // reported above
  for (const violation of await load.stop()) recorder.violate(violation)

  const growths = compareThirds(recorder.samples)
  for (const growth of growths) {
    const isJudged = growth.resource === 'descriptors' || minutes >= MEMORY_MINUTES_MIN
    log(`${describeGrowth(growth)}${isJudged ? '' : ' (not judged in so short a run)'}`)
    if (isJudged && isLeak(growth)) recorder.violate(describeGrowth(growth))
  }
  const { height: blocks, reorgs } = cluster.chain
  log(JSON.stringify({ blocks, reorgs, ...load.counts, ...cluster.counts }))
  return recorder.violations
}

interface RecorderDeps extends Pick<Context, 'log'> {
  readonly cluster: ProductionCluster
  readonly load: Load
  readonly dir: string
}

/** Takes the samples, and writes each to disk with a new plot, so that an interrupted run leaves both. */
class Recorder {
  readonly samples: Sample[] = []
  readonly violations: string[] = []
  third = 1
  readonly #deps: RecorderDeps
  readonly #startMs = performance.now()
  readonly #events: string[] = []

  constructor(deps: RecorderDeps) {
    this.#deps = deps
  }

  /** @throws if the run must end early */
  async run(everyMs: number, signal: AbortSignal): Promise<void> {
    const { dir, log } = this.#deps
    const freeBytes = (): number => statfsSync(tmpdir()).bavail * statfsSync(tmpdir()).bsize
    while (await sleep(everyMs, true, { signal }).catch(() => false)) {
      const sample = await this.#take()
      this.samples.push(sample)
      appendFileSync(join(dir, 'samples.jsonl'), `${JSON.stringify(sample)}\n`)
      writeFileSync(join(dir, 'soak.svg'), plotSamples(this.samples))
      if (this.samples.length % PROGRESS_EVERY_SAMPLES === 0)
        log(
          `block ${sample.block}, head delay ${sample.headDelayMs?.p50} ms, reads p99 ${sample.readMs?.p99} ms`,
        )
      const usedBytes = Object.values(sample.diskBytes).reduce((sum, bytes) => sum + bytes, 0)
      if (usedBytes > DISK.usedMax) throw new Error(`it takes more than ${DISK.usedMax / GIB} GiB of disk`)
      if (freeBytes() < DISK.freeMin) throw new Error(`less than ${DISK.freeMin / GIB} GiB of disk is free`)
      if (this.violations.length > VIOLATIONS_MAX) throw new Error('there are too many violations')
    }
  }

  /** Runs an operation, and marks its start in the samples. */
  async during(name: string, operation: () => Promise<void>): Promise<void> {
    const startMs = performance.now()
    this.#events.push(name)
    this.#deps.log(name)
    await operation()
    this.#deps.log(`healthy again after ${Math.round((performance.now() - startMs) / 1_000)} s`)
  }

  violate(text: string): void {
    this.#deps.log(`VIOLATED: ${text}`)
    this.violations.push(`at ${Math.round((performance.now() - this.#startMs) / 1_000)} s: ${text}`)
  }

  async #take(): Promise<Sample> {
    const { cluster, load } = this.#deps
    const { violations, ...traffic } = load.collect()
    for (const violation of [...violations, ...cluster.readLogs()]) this.violate(violation)
    return {
      seconds: Math.round((performance.now() - this.#startMs) / 1_000),
      third: this.third,
      events: this.#events.splice(0),
      block: cluster.chain.height,
      ...traffic,
      processes: cluster.measureProcesses(),
      diskBytes: await cluster.measureDisk(),
      ownMemoryBytes: process.memoryUsage.rss(),
    }
  }
}
