/**
 * Chaos scenario: consistency across a gateway group. Three gateways run behind round-robin HAProxy, with
 * four replicas, Kafka, two masters and a three-member control store. Callers send requests as fast as they
 * can while processes are killed, paused and upgraded and the chain reorgs.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  holdMsAtMost,
  holdsAt,
  startGatewayGroup,
  type TestGatewayGroup,
} from '#test/e2e/cluster/gateway-group.ts'
import { CHANGING_ACCOUNT } from '#test/e2e/cluster/geth-rig.ts'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { makeLaterRelease } from '#test/e2e/cluster/later-release.ts'
import { type KafkaRig, keepLogs, openKafkaRig } from '#test/e2e/cluster/rig.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { startHaproxy } from '#test/support/haproxy.ts'
import { needs } from '#test/support/prerequisites.ts'
import { numberFlag, integerFlag } from '#tools/flags.ts'
import type { Verdict } from '#test/consistency/checker.ts'
import { Clients } from '#test/consistency/clients.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'

const BLOCK_MS = { fast: 250, slow: 2_000 }
const REORG_EVERY_BLOCKS = 8
const DEPTH_MAX = 5
const BATCH_BALANCES = 60
const QUICK_FAULTS = 3
const PAUSE_MS = 2_500
/** A gateway that is not ready still receives requests, because it must not step back either. */
const UNLESS_DRAINING = { readyPath: '/ready', settings: ['http-check expect ! string draining'] }

export const scenario: ChaosScenario = {
  name: 'gateways',
  summary: 'callers switch between three gateways while processes fail',
  flags: ['answers', 'seconds', 'clients', 'logs'],
  checkFlags: parseFlags,
  missing: () => needs('geth', 'kafka', 'haproxy').skip,
  async run(options) {
    const { quick, flags } = options
    await using ends = new AsyncDisposableStack()
    const rig = ends.adopt(await openKafkaRig({ blockTimeMs: BLOCK_MS.slow, blocks: 'light' }), (one) =>
      one.close(),
    )
    await rig.cluster.gateway.process.stop()
    const group = ends.use(await startGatewayGroup([rig.cluster], { members: 3 }))
    ends.defer(() => keepAllLogs(rig, group, flags['logs']))
    const chain = ends.use(await growChain(rig))
    const balancer = ends.use(await startHaproxy(group.urls, rig.dir, UNLESS_DRAINING))
    const clients = new Clients({
      urls: [balancer.url],
      reference: rig.reference.http,
      account: CHANGING_ACCOUNT,
      balances: BATCH_BALANCES,
      clients: parseFlags({ quick, flags }).clients,
    })
    const { faults, violations } = await injectFaults({ rig, group, chain, clients }, options)
    const ours = await clients.stop()
    return {
      verdict: `${faults} faults, ${summaryOf(ours)}`,
      violations: [...ours.violations, ...violations],
      counts: {
        ...ours.counts,
        faults,
        reorgs: chain.reorgs,
        holdMsMedianAtMost: holdMsAtMost(await holdsAt(group.urls), 0.5),
      },
    }
  },
}

interface Chain extends AsyncDisposable {
  blockMs: number
  reorgs: number
}

async function growChain({ network }: KafkaRig): Promise<Chain> {
  await network.quiet()
  let isOver = false
  const chain = { blockMs: BLOCK_MS.fast, reorgs: 0 }
  const grow = async (): Promise<void> => {
    for (let turn = 1; !isOver; turn++) {
      const made =
        turn % REORG_EVERY_BLOCKS === 0 ? network.reorg(1 + (chain.reorgs++ % DEPTH_MAX)) : network.block()
      await Promise.all([made, sleep(chain.blockMs)])
    }
  }
  const growing = grow()
  return Object.assign(chain, {
    [Symbol.asyncDispose]() {
      isOver = true
      return growing
    },
  })
}

/**
 * Injects one fault after another until there are enough responses or time runs out. The first half of the
 * run has fast blocks.
 */
async function injectFaults(
  { rig, group, chain, clients }: { rig: KafkaRig; group: TestGatewayGroup; chain: Chain; clients: Clients },
  { quick, flags, log }: ChaosOptions,
): Promise<{ faults: number; violations: string[] }> {
  const wanted = parseFlags({ quick, flags }).answers
  const { counts } = clients.checker
  const all = await faultsOf(rig, group)
  const violations: string[] = []
  const [startMs, maxMs] = [performance.now(), 1_000 * parseFlags({ quick, flags }).seconds]
  const progress = (): number => Math.max(counts.answers / wanted, (performance.now() - startMs) / maxMs)
  let faults = 0
  for (; progress() < 1 || faults < (quick ? QUICK_FAULTS : all.length); faults++) {
    const [name, inject] = all[faults % all.length] as Fault
    const before = { failed: counts.failed, drained: clients.drainedSockets }
    chain.blockMs = progress() < 0.5 ? BLOCK_MS.fast : BLOCK_MS.slow
    await inject(Math.floor(faults / all.length))
    await Promise.all(group.urls.map((url) => waitForNewBlocks(url, 2)))
    const failed = counts.failed - before.failed
    const drained = clients.drainedSockets - before.drained
    const line = `${name}: ${failed} requests failed${failed > 0 ? ` (${clients.failure})` : ''}`
    log(
      `${line}; ${drained} WebSockets drained, ${counts.answers} responses, ${counts.stepsBack} head regressions`,
    )
    // Only the loss of a gateway may fail requests: those in flight on its connections. A drain fails at most the
    // one request that crosses each WebSocket's close frame.
    if (failed > drained && !/^kill .*(gateway|coordinator)/.test(name)) violations.push(line)
  }
  return { faults, violations }
}

type Fault = readonly [name: string, inject: (round: number) => Promise<unknown>]

async function faultsOf({ cluster, dir }: KafkaRig, group: TestGatewayGroup): Promise<readonly Fault[]> {
  const release = await makeLaterRelease(join(dir, 'release'), 1)
  const replicas = cluster.replicas.map(({ process }) => process)
  const of = (all: readonly DroverProcess[], round: number) => all[round % all.length] as DroverProcess
  const follower = async () => of(group.gateways, group.gateways.indexOf(await group.coordinator()) + 1)
  const kill = (process: DroverProcess) => process.kill('SIGKILL').then(() => process.start())
  const upgrade = (process: DroverProcess) =>
    process.kill('SIGTERM').then(() => process.from(release).start())
  const pause = async (process: DroverProcess): Promise<void> => {
    process.signal('SIGSTOP')
    await sleep(PAUSE_MS)
    process.signal('SIGCONT')
  }
  return [
    ['kill a replica', (round) => kill(of(replicas, round))],
    ['kill the coordinator', () => group.coordinator().then(kill)],
    ['pause the coordinator', () => group.coordinator().then(pause)],
    ['kill a master', (round) => kill(of(cluster.masters, round))],
    ['pause another gateway', () => follower().then(pause)],
    ['pause a replica', (round) => pause(of(replicas, round + 1))],
    ['kill a member of the control store', (round) => kill(of(group.members, round))],
    ['kill another gateway', () => follower().then(kill)],
    ['pause a master', (round) => pause(of(cluster.masters, round + 1))],
    ['upgrade the coordinator', () => group.coordinator().then(upgrade)],
    ['pause a member of the control store', (round) => pause(of(group.members, round + 1))],
    ['upgrade a replica', (round) => upgrade(of(replicas, round))],
  ]
}

function summaryOf({ counts }: Verdict): string {
  const { answers, requests, stepsBack, shownButUnknown, tornBatches } = counts
  return `${answers} responses in ${requests} requests, ${stepsBack} head regressions, ${shownButUnknown} blocks served and later unknown, ${tornBatches} torn batches`
}

function keepAllLogs(rig: KafkaRig, { gateways }: TestGatewayGroup, dir: string | undefined): void {
  if (dir === undefined) return
  keepLogs(rig, dir)
  for (const [i, { log }] of gateways.entries()) writeFileSync(join(dir, `g${i + 1}.log`), log)
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    clients: integerFlag(flags, 'clients', 64),
    answers: integerFlag(flags, 'answers', quick ? 100_000 : 10_000_000),
    seconds: numberFlag(flags, 'seconds', Infinity),
  } as const
}
