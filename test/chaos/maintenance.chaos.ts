/**
 * Chaos scenario: maintenance windows are requested for two real nodes at the same time, many
 * times over. `drover maintain` pauses a geth with SIGSTOP for a few seconds, while masters and the broker
 * are sometimes killed. Two windows must never overlap, every rejection must have a reason, every window must
 * end, and blocks must be served during each.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#lib/fault.ts'
import { createPrng } from '#lib/prng.ts'
import { HeadWatch } from './head-watch.ts'
import { assertReplicasMatchClient } from '#test/e2e/cluster/assertions.ts'
import { withFeed } from '#test/e2e/cluster/published.ts'
import { keepLogs, type KafkaRig, openKafkaRig } from '#test/e2e/cluster/rig.ts'
import {
  waitUntilAllServe,
  leasesOn,
  overlapsIn,
  stallsOf,
  stallUnderLease,
} from '#test/e2e/cluster/maintenance-windows.ts'
import { GETH, KAFKA_LIBS } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { integerFlag } from '#tools/flags.ts'
import type { ChaosScenario, ChaosOptions, ChaosReport } from './chaos.ts'

const BLOCK_TIME_MS = 400
const MASTERS = 2
const HEAD_EVERY_MS = 50
/** Longer than the restart of a killed broker. */
const STALL_MS_MIN = 2_000
const STALL_MS_MAX = 6_000
const WAIT_MS = 120_000
/** Another process is killed during one in this many windows of a master. */
const KILL_EVERY = 4
const DOWN_MS = 500
const SERVE_MS = 90_000
const REJECTED_EXIT_CODE = 75
const WAITING = /^waiting: (.*)$/gm

export const scenario: ChaosScenario = {
  name: 'maintenance',
  summary:
    'maintenance windows of two nodes, with kills of masters and the broker (--windows N --seed N --logs DIR)',
  flags: ['windows', 'seed', 'logs'],
  checkFlags: parseFlags,
  missing: () =>
    existsSync(GETH) && existsSync(join(KAFKA_LIBS, '.done'))
      ? undefined
      : 'geth or Kafka: npm run setup:peers',
  async run({ quick, flags, log }) {
    const { windows } = parseFlags({ quick, flags })
    const seed = flags['seed'] ?? String(Math.floor(Math.random() * 1e9))
    log(`seed ${seed}`)
    const rig = await openKafkaRig({ blockTimeMs: BLOCK_TIME_MS, masters: MASTERS, replicas: 1 })
    const watch = new HeadWatch('gateway', rig.cluster.gateway.url, HEAD_EVERY_MS)
    const violations: string[] = []
    const reasons = new Map<string, number>()
    let left = windows
    let kills = 0
    /** Nodes whose window overlaps with a kill. No new block is required during such a window. */
    const disrupted = new Set<string>()
    try {
      await waitUntilAllServe(rig, SERVE_MS)
      const keepBusy = async (index: number): Promise<void> => {
        const prng = createPrng(seed).child(`c${index + 1}`)
        for (let i = 1; left > 0; i++) {
          left--
          const stallMs = prng.between(STALL_MS_MIN, STALL_MS_MAX)
          const action = i % KILL_EVERY === 0 ? prng.pick(KILL_ACTIONS) : undefined
          if (action !== undefined) kills++
          if (action !== undefined) disrupted.add(`c${index + 1}`)
          else disrupted.delete(`c${index + 1}`)
          const before = stallsOf(rig).length
          const [{ code, output }] = await Promise.all([
            stallUnderLease(rig, index, { stallMs, waitMs: WAIT_MS }),
            action && whileStalled(rig, index, before, () => injectKill(rig, index, action)),
          ])
          if (code !== 0)
            violations.push(
              `a window of c${index + 1} ended with ${code}${code === REJECTED_EXIT_CODE ? ' (rejected)' : ''}: ${output}`,
            )
          for (const [, reason = ''] of output.matchAll(WAITING)) {
            if (reason.trim() === '') violations.push('a rejection has no reason')
            const kind = reason.replaceAll(/\d+/g, 'N')
            reasons.set(kind, (reasons.get(kind) ?? 0) + 1)
          }
          log(
            `c${index + 1} stalled ${stallMs} ms${action === undefined ? '' : `, meanwhile: ${action}`}; ${left} left`,
          )
          await sleep(prng.between(0, STALL_MS_MIN))
        }
      }
      const grown = growthInStalls(rig, watch, disrupted)
      await Promise.all(rig.cluster.masters.map((_, index) => keepBusy(index)))
      violations.push(...(await grown.end()))
      return await verify(rig, { watch, violations, windows, kills, reasons, seed, log })
    } finally {
      await watch.stop()
      if (flags['logs'] !== undefined) keepLogs(rig, flags['logs'])
      await rig.close()
    }
  },
}

const KILL_ACTIONS = ['kill its master', 'kill the other master', 'kill the broker'] as const

async function injectKill(
  rig: KafkaRig,
  index: number,
  action: (typeof KILL_ACTIONS)[number],
): Promise<void> {
  if (action === 'kill the broker') {
    await rig.feedServer.kill()
    await sleep(DOWN_MS)
    await rig.feedServer.start()
    return
  }
  const master = rig.cluster.masters[action === 'kill its master' ? index : 1 - index]
  await master?.kill('SIGKILL')
  await sleep(DOWN_MS)
  await master?.start()
}

/** Waits until the node stalls again. */
async function whileStalled(
  rig: KafkaRig,
  index: number,
  before: number,
  act: () => Promise<void>,
): Promise<void> {
  await waitFor(`c${index + 1} to stall`, WAIT_MS, () =>
    stallsOf(rig)
      .slice(before)
      .includes(`+c${index + 1}`)
      ? true
      : undefined,
  )
  await act()
}

/** Compares the served head at the start and the end of each stall. */
function growthInStalls(
  rig: KafkaRig,
  watch: HeadWatch,
  disrupted: ReadonlySet<string>,
): { end(): Promise<string[]> } {
  const violations: string[] = []
  let running = true
  const done = (async () => {
    let seen = 0
    let headBefore = 0
    for (; running; await sleep(HEAD_EVERY_MS)) {
      const stalls = stallsOf(rig)
      for (const line of stalls.slice(seen)) {
        if (line.startsWith('+')) headBefore = watch.highest
        else if (watch.highest <= headBefore && !disrupted.has(line.slice(1)))
          violations.push(`no block was served while ${line.slice(1)} stalled`)
      }
      seen = stalls.length
    }
  })()
  return {
    async end() {
      running = false
      await done
      return violations
    },
  }
}

async function verify(
  rig: KafkaRig,
  run: {
    readonly watch: HeadWatch
    readonly violations: string[]
    readonly windows: number
    readonly kills: number
    readonly reasons: ReadonlyMap<string, number>
    readonly seed: string
    readonly log: (line: string) => void
  },
): Promise<ChaosReport> {
  const { watch, violations, windows, kills, reasons, seed, log } = run
  try {
    await waitUntilAllServe(rig, SERVE_MS)
    await rig.quiet()
    await assertReplicasMatchClient(rig.cluster, rig.reference, rig.accounts)
  } catch (error) {
    violations.push(`afterwards: ${messageOf(error)}`)
  }
  const history = await withFeed(rig.cluster, leasesOn)
  const { granted, ended, rejections, openMax, openNow } = history
  violations.push(
    ...overlapsIn(stallsOf(rig)).map((one) => `overlapping windows: ${one}`),
    ...watch.violations,
  )
  if (openMax > 1) violations.push(`${openMax} leases were open at the same feed position`)
  if (openNow > 0 || ended !== granted)
    violations.push(`${openNow} leases are open, ${ended} of ${granted} ended`)
  if (granted < windows) violations.push(`${granted} of ${windows} windows were granted`)
  if (violations.length > 0) for (const line of history.timeline) log(line)
  if (rejections.some((reason) => reason.trim() === ''))
    violations.push('a record was rejected without a reason')
  return {
    verdict: `${granted} windows of two nodes, ${kills} concurrent kills; no overlap, ${rejections.length} rejected on the feed, each with a reason, all ended`,
    violations,
    counts: {
      seed,
      windows: granted,
      kills,
      refused_on_the_feed: rejections.length,
      waited: [...reasons].map(([reason, times]) => `${times} × ${reason}`).join('; '),
      blocks: rig.network.chain.length,
    },
  }
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    windows: integerFlag(flags, 'windows', quick ? 3 : 20),
  } as const
}
