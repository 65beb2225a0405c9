/**
 * Chaos test of the dashboard: puts a cluster into each state and waits for the matching verdict on an open page.
 * Reports how long each verdict took, and the dashboard's CPU usage while the cluster is healthy.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#lib/fault.ts'
import { cpuSeconds } from '#test/bench/pinned-process.ts'
import { runVerdictCase, verdictCases } from '#test/e2e/cluster/verdicts/cases.ts'
import {
  openDashboard,
  openVerdictFixture,
  type DashboardClient,
} from '#test/e2e/cluster/verdicts/fixture.ts'
import { startProxy } from '#test/e2e/geth/dishonest/proxy.ts'
import { LIES, startWorld } from '#test/e2e/geth/dishonest/world.ts'
import { startCluster } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import type { ChaosScenario } from './chaos.ts'
import { smallDisksMissing } from '#test/support/small-disk.ts'

const WARM_UP_MS = 10_000
const MEASURE_MS = 20_000

export const scenario: ChaosScenario = {
  name: 'verdicts',
  summary: 'triggers each state that the dashboard can report, and measures the time until it does',
  flags: [],
  missing: () => needs('anvil', 'geth').skip,
  async run({ quick, log }) {
    const violations: string[] = []
    const times: Record<string, number> = {}
    const note = (name: string, title: string, ms: number): void => {
      log(`${String(ms).padStart(5)} ms  ${name}: "${title}"`)
      times[name] = ms
    }
    await runDispute(note)
    const fixture = await openVerdictFixture()
    try {
      const cpuPercent = quick ? undefined : await cpuPercentOf(fixture.page)
      for (const [name, verdictCase] of Object.entries(verdictCases(fixture)))
        await runVerdictCase(verdictCase, fixture, ({ title }, ms) => note(name, title, ms)).catch(
          (error: unknown) => violations.push(`${name}: ${messageOf(error)}`),
        )
      const all = Object.values(times)
      return {
        verdict: `${all.length} verdicts, the slowest after ${Math.max(...all)} ms`,
        violations,
        counts: { cpuPercent: cpuPercent ?? 'not measured', ...times },
        missing: fixture.disk === undefined ? [`a full disk: ${smallDisksMissing()}`] : [],
      }
    } finally {
      await fixture.close()
    }
  },
}

/**
 * Triggers a dispute. With anvil a dispute stops nothing, so this case has its own cluster, with a proxy that
 * falsifies geth's responses.
 */
async function runDispute(note: (name: string, title: string, ms: number) => void): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const world = stack.adopt(await startWorld(), ({ net }) => net.stop())
  const { nodes, genesisFile } = world.net
  const geth = nodes[0]?.http ?? ''
  const proxy = stack.adopt(await startProxy(geth, LIES['changes a sender']), (one) => one.stop())
  const options = { client: [proxy.url, geth], genesisFile, masters: 2, replicas: 1 }
  const { gateway } = stack.adopt(await startCluster(options), (one) => one.stop())
  const page = stack.adopt(await openDashboard(['--gateway', gateway.url]), (one) => one.close())
  await page.waitForVerdict(/^Healthy$/)
  await world.pay()
  const fromMs = performance.now()
  const { title } = await page.waitForVerdict(/^Masters disagree/)
  note('an execution client lies to one of two masters', title, Math.round(performance.now() - fromMs))
}

async function cpuPercentOf({ pid }: DashboardClient): Promise<number> {
  await sleep(WARM_UP_MS)
  const before = cpuSeconds(pid)
  await sleep(MEASURE_MS)
  const share = (cpuSeconds(pid) - before) / (MEASURE_MS / 1_000)
  return Number((100 * share).toFixed(2))
}
