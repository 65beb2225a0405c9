/**
 * Chaos scenario: master failover, with two masters on two geth nodes, a Kafka feed and four replicas.
 *
 * Masters, execution clients and brokers get random SIGKILLs, SIGSTOPs and restarts. With three brokers, the
 * partition leader is hit as often as the other two together. Execution clients are also delayed, stalled or
 * wiped, and the chain reorgs. A seed determines all faults.
 *
 * No block may be missing, no replica's head may move backwards, and every frame is published once. Each
 * table of the stores must equal that of a store built from scratch.
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#lib/fault.ts'
import { createPrng } from '#lib/prng.ts'
import { ConsistencyProbe } from '#test/e2e/cluster/consistency-probe.ts'
import { HeadWatch } from './head-watch.ts'
import { assertReplicasMatchClient, assertStoresMatchFreshReplica } from '#test/e2e/cluster/assertions.ts'
import { withFeed, publishedSince } from '#test/e2e/cluster/published.ts'
import { waitUntilAllServe } from '#test/e2e/cluster/maintenance-windows.ts'
import { keepLogs, type KafkaRig, leaderOf, openKafkaRig } from '#test/e2e/cluster/rig.ts'
import { GETH, KAFKA_LIBS } from '#test/support/prerequisites.ts'
import { existsSync } from 'node:fs'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import { waitFor } from '#test/support/wait.ts'
import { integerFlag, choiceFlag } from '#tools/flags.ts'
import { injectFault, describe, drawFaults } from './faults.ts'
import { FeedTimes } from './feed-times.ts'
import type { ChaosScenario, ChaosOptions, ChaosReport } from './chaos.ts'
import { createDelays, type Delays } from './head-delays.ts'

const BLOCK_TIME_MS = 400
const MASTERS = 2
const GATEWAY_EVERY_MS = 10
const REPLICA_EVERY_MS = 50
const PROBE_EVERY_MS = 100
const RECOVERY_MS = 90_000
/** On an idle machine, importing a block takes a quarter of this. */
const IMPORT_MS_PER_BLOCK = 100
/** Maximum number of blocks that a recovered replica may lag behind the chain. */
const BEHIND_MAX = 2
/**
 * Maximum share of repeated frame bytes. It is only checked in runs with enough blocks to average out single
 * faults.
 */
const WASTED_PERCENT_MAX = 3
const WASTED_CHECK_BLOCKS_MIN = 1_000
const REORG_DEPTH_MAX = 3
const LEADER_DOWN_MS = 3_000
/** The sequence of rounds, which repeats. */
const ROUNDS = ['faults', 'faults', 'faults', 'leader', 'reorg'] as const
/** Kinds of rounds for `--only`. */
const KINDS = ['faults', 'broker', 'leader', 'reorg'] as const
type Kind = (typeof KINDS)[number]

interface Run {
  readonly rig: KafkaRig
  readonly watches: readonly HeadWatch[]
  readonly probe: ConsistencyProbe
  readonly feedTimes: FeedTimes
  readonly delays: Delays
  readonly violations: string[]
  readonly counts: Record<string, number | string>
  readonly log: (line: string) => void
}

export const scenario: ChaosScenario = {
  name: 'masters',
  summary:
    'random SIGKILL, SIGSTOP and restarts of masters, execution clients and brokers (--blocks N --seed N --brokers 1|3 --pause-max MS --logs DIR --only faults|broker|leader|reorg)',
  flags: ['seed', 'blocks', 'calm', 'pause-max', 'only', 'brokers', 'logs'],
  checkFlags: parseFlags,
  missing: () =>
    existsSync(GETH) && existsSync(join(KAFKA_LIBS, '.done'))
      ? undefined
      : 'geth or Kafka: npm run setup:peers',
  async run({ quick, flags, log }) {
    const seed = flags['seed'] ?? String(Math.floor(Math.random() * 1e9))
    const { blocks, calm, pauseMsMax, only, brokers } = parseFlags({ quick, flags })
    log(`seed ${seed}, brokers: ${brokers}`)
    const rig = await openKafkaRig({ blockTimeMs: BLOCK_TIME_MS, masters: MASTERS, replicas: 4, brokers })
    const { gateway, replicas } = rig.cluster
    const feedTimes = new FeedTimes(rig.cluster.openFeed)
    const run: Run = {
      rig,
      watches: [
        new HeadWatch('gateway', gateway.url, GATEWAY_EVERY_MS),
        ...replicas.map(({ url }, i) => new HeadWatch(`r${i + 1}`, url, REPLICA_EVERY_MS)),
      ],
      probe: new ConsistencyProbe(gateway.url, PROBE_EVERY_MS),
      feedTimes,
      delays: createDelays(rig.network, feedTimes, BLOCK_TIME_MS),
      violations: [],
      counts: { seed, brokers },
      log,
    }
    try {
      await attempt(run, 'at the beginning', () => waitForRecovery(run))
      await quietTime(run, calm)
      await injectFaults(run, { blocks, pauseMsMax, seed, kinds: only === undefined ? ROUNDS : [only] })
      return await verify(run)
    } finally {
      await Promise.all([run.probe, run.feedTimes, ...run.watches].map((one) => one.stop()))
      if (flags['logs'] !== undefined) keepLogs(rig, flags['logs'])
      await rig.close()
    }
  },
}

/** Runs a period without faults, in which every frame must be published once. */
async function quietTime(run: Run, blocks: number): Promise<void> {
  const { rig, counts } = run
  const log = await rig.cluster.openFeed()
  try {
    const { next } = await log.bounds()
    const fromMs = performance.now()
    const wanted = rig.network.chain.length + blocks
    await waitFor(`${blocks} blocks`, RECOVERY_MS + blocks * BLOCK_TIME_MS * 4, () =>
      run.watches.every(({ highest }) => highest >= wanted) ? true : undefined,
    )
    const { frames, blocks: whole, wastedBytes } = await publishedSince(log, next)
    Object.assign(counts, { calm_blocks: whole.size, calm_repeated_frames: frames - whole.size })
    Object.assign(counts, {
      calm_wasted_bytes: wastedBytes,
      ...run.delays.since('calm', fromMs, run.watches[0]),
    })
  } finally {
    await log.close()
  }
}

async function injectFaults(
  run: Run,
  plan: {
    readonly blocks: number
    readonly pauseMsMax: number
    readonly seed: string
    readonly kinds: readonly Kind[]
  },
): Promise<void> {
  const { rig, counts, violations } = run
  let faults = 0
  let reorgs = 0
  const first = rig.network.chain.length
  for (let round = 0; rig.network.chain.length < first + plan.blocks; round++) {
    const prng = createPrng(plan.seed).child(`round ${round}`)
    const kind = plan.kinds[round % plan.kinds.length] as Kind
    const before = violations.length
    if (kind === 'faults' || kind === 'broker') {
      const drawn = drawFaults(prng, {
        masters: kind === 'broker' ? 0 : MASTERS,
        brokers: rig.brokers.length,
        pauseMsMax: plan.pauseMsMax,
      })
      faults += drawn.length
      run.log(`block ${rig.network.chain.length}, round ${round}: ${describe(drawn)}`)
      const done = drawn.map((fault) => attempt(run, describe([fault]), () => injectFault(rig, fault)))
      await Promise.all(done)
    } else if (kind === 'leader') {
      faults++
      await attempt(run, 'the leading master', () => killLeader(run))
    } else {
      reorgs++
      const depth = prng.between(1, REORG_DEPTH_MAX)
      run.log(`block ${rig.network.chain.length}, round ${round}: reorg of depth ${depth}`)
      await rig.network.reorg(depth)
    }
    await attempt(run, `after round ${round} (${kind})`, () => waitForRecovery(run))
    if (violations.length > before) break // later checks would only report the same violation again
  }
  Object.assign(counts, { faults, reorgs, blocks: rig.network.chain.length - first })
}

/**
 * Kills the leader while the other master serves the head, and measures how long users wait for the next
 * blocks.
 */
async function killLeader(run: Run): Promise<void> {
  const { rig, delays, log } = run
  for (const client of rig.network.clients) await waitForImport(client, rig.network.chain.length)
  await waitUntilAllServe(rig, RECOVERY_MS)
  const { name, master, client } = await leaderOf(rig)
  const fromMs = performance.now()
  await master.kill('SIGKILL')
  await sleep(LEADER_DOWN_MS)
  const slowest = delays.afterDeath(fromMs, client, run.watches[0])
  log(
    `block ${rig.network.chain.length}: kill the leader ${name}, slowest block after ${Math.round(slowest.ms)} ms: ${Math.round(slowest.toSurvivorMs)} to the other client, ${Math.round(slowest.toFeedMs)} to the feed`,
  )
  await master.start()
}

/**
 * Waits until an execution client is at the head. The rig re-imports the whole chain into a wiped client
 * block by block, and that time must not count against Drover.
 */
async function waitForImport(client: DrivenClient, blocks: number): Promise<void> {
  await waitFor('an execution client to reach the head', RECOVERY_MS + blocks * IMPORT_MS_PER_BLOCK, () =>
    client.isUpToDate ? true : undefined,
  ).catch((cause: unknown) => {
    throw new Error(`an execution client did not reach the head: ${client.describe()}`, { cause })
  })
}

/** Waits until all processes run and every server is at the chain's head. */
async function waitForRecovery({ rig, watches }: Run): Promise<void> {
  for (const process of rig.cluster.masters)
    if (!process.isRunning) {
      const { exitStatus, log } = process
      await process.start()
      throw new Error(`${process.args[2]} exited unexpectedly (${exitStatus}): ${log.slice(-1_500)}`)
    }
  const wanted = rig.network.chain.length
  await waitFor(`block ${wanted} at ${watches.length} servers`, RECOVERY_MS, () =>
    watches.every(({ highest }) => highest >= wanted - BEHIND_MAX) ? true : undefined,
  )
}

async function verify(run: Run): Promise<ChaosReport> {
  const { rig, watches, probe, violations, counts, delays } = run
  const { cluster, network } = rig
  await rig.quiet()
  for (const client of network.clients)
    await attempt(run, 'an execution client at the head', () => waitForImport(client, network.chain.length))
  await attempt(run, 'replicas and client', () =>
    assertReplicasMatchClient(cluster, rig.reference, rig.accounts),
  )
  await Promise.all([probe, ...watches].map((one) => one.stop()))
  violations.push(
    ...network.clients.flatMap(({ rejected }) =>
      rejected.map((one) => `an execution client rejected ${one}`),
    ),
  )
  violations.push(...probe.violations, ...watches.flatMap(({ violations }) => violations))
  if (probe.responses === 0) violations.push('no request succeeded: there was no load')
  await attempt(run, 'the feed', async () => {
    const { frameBytes, wastedBytes, frames, blocks } = await withFeed(cluster, (log) =>
      publishedSince(log, 0),
    )
    const missing = network.chain.filter(({ hash }) => !blocks.has(hash))
    if (missing.length > 0)
      violations.push(`not on the feed: ${missing.map(({ number }) => number).join(', ')}`)
    const percent = (wastedBytes / frameBytes) * 100
    Object.assign(counts, { frames, repeated_frames: frames - blocks.size, frame_bytes: frameBytes })
    Object.assign(counts, { wasted_bytes: wastedBytes, wasted_percent: Number(percent.toFixed(2)) })
    if (percent >= WASTED_PERCENT_MAX && network.chain.length >= WASTED_CHECK_BLOCKS_MIN)
      violations.push(`${percent.toFixed(1)} % of the frame bytes were duplicates`)
  })
  await attempt(run, 'a store built from scratch', () =>
    assertStoresMatchFreshReplica(cluster, rig.genesisFile),
  )
  const wipes = network.clients.reduce((sum, client) => sum + client.wipes, 0)
  Object.assign(counts, { wipes, answers: probe.responses, ...delays.ofDeaths() })
  return {
    verdict: `${counts['faults']} faults and ${counts['reorgs']} reorgs over ${counts['blocks']} blocks; nothing missing, no head regression, ${counts['wasted_percent']} % duplicate bytes`,
    violations,
    counts,
  }
}

async function attempt(run: Run, what: string, check: () => Promise<unknown>): Promise<void> {
  try {
    await check()
  } catch (error) {
    run.violations.push(`${what}: ${messageOf(error).slice(0, 2_000)}`)
    run.log(`violated: ${what}: ${messageOf(error).slice(0, 300)}`)
  }
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    blocks: integerFlag(flags, 'blocks', quick ? 60 : 2_000),
    calm: integerFlag(flags, 'calm', quick ? 10 : 100),
    pauseMsMax: integerFlag(flags, 'pause-max', quick ? 2_000 : 40_000),
    only: choiceFlag(flags, 'only', KINDS),
    brokers: choiceFlag(flags, 'brokers', ['1', '3']) === '3' ? 3 : 1,
  } as const
}
