/**
 * Chaos test of the dashboard: puts a cluster into each state and waits for the matching verdict on an open page.
 * Reports how long each verdict took, and the dashboard's CPU usage while the cluster is healthy.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#lib/fault.ts'
import { cpuSeconds } from '#test/bench/pinned-process.ts'
import { play, scenesOf } from '#test/e2e/cluster/verdicts/scenes.ts'
import { openPage, openStage, type Page } from '#test/e2e/cluster/verdicts/stage.ts'
import { startProxy } from '#test/e2e/geth/lying/proxy.ts'
import { LIES, startWorld } from '#test/e2e/geth/lying/world.ts'
import { startCluster } from '#test/support/cluster.ts'
import { needs } from '#test/support/needs.ts'
import type { Fire } from './chaos.ts'
import { smallDisksMissing } from '#test/support/small-disk.ts'

const WARMING_MS = 10_000
const COST_MS = 20_000

export const fire: Fire = {
  name: 'verdicts',
  summary: 'triggers each state that the dashboard can report, and measures the time until it does',
  flags: [],
  missing: () => needs('anvil', 'geth').skip,
  async run({ quick, say }) {
    const violations: string[] = []
    const times: Record<string, number> = {}
    const note = (name: string, title: string, ms: number): void => {
      say(`${String(ms).padStart(5)} ms  ${name}: "${title}"`)
      times[name] = ms
    }
    await playDispute(note)
    const stage = await openStage()
    try {
      const corePercent = quick ? undefined : await corePercentOf(stage.page)
      for (const [name, scene] of Object.entries(scenesOf(stage)))
        await play(scene, stage, ({ title }, ms) => note(name, title, ms)).catch((thrown: unknown) =>
          violations.push(`${name}: ${messageOf(thrown)}`),
        )
      const all = Object.values(times)
      return {
        verdict: `${all.length} verdicts, the slowest after ${Math.max(...all)} ms`,
        violations,
        counts: { corePercent: corePercent ?? 'not measured', ...times },
        missing: stage.disk === undefined ? [`a full disk: ${smallDisksMissing()}`] : [],
      }
    } finally {
      await stage.close()
    }
  },
}

/**
 * Triggers a dispute. With anvil a dispute stops nothing, so this case has its own cluster, with a proxy that
 * falsifies geth's responses.
 */
async function playDispute(note: (name: string, title: string, ms: number) => void): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const world = stack.adopt(await startWorld(), ({ net }) => net.stop())
  const { nodes, genesisFile } = world.net
  const geth = nodes[0]?.http ?? ''
  const proxy = stack.adopt(await startProxy(geth, LIES['changes a sender']), (one) => one.stop())
  const options = { client: [proxy.url, geth], genesisFile, masters: 2, replicas: 1 }
  const { gateway } = stack.adopt(await startCluster(options), (one) => one.stop())
  const page = stack.adopt(await openPage(['--gateway', gateway.url]), (one) => one.close())
  await page.says(/^Healthy$/)
  await world.pay()
  const fromMs = performance.now()
  const { title } = await page.says(/^Masters disagree/)
  note('an execution client lies to one of two masters', title, Math.round(performance.now() - fromMs))
}

async function corePercentOf({ pid }: Page): Promise<number> {
  await sleep(WARMING_MS)
  const before = cpuSeconds(pid)
  await sleep(COST_MS)
  const share = (cpuSeconds(pid) - before) / (COST_MS / 1_000)
  return Number((100 * share).toFixed(2))
}
