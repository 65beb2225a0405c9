/**
 * Measures the CPU time of a cluster that is attached to a geth without blocks or callers, and of the running demo,
 * including its anvil. The cluster of another checkout runs at the same time. Linux only.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { freePort } from '#test/support/free-port.ts'
import { needs } from '#test/support/prerequisites.ts'
import { exitWithError } from '#tools/lib/flags.ts'
import { ROOT } from '#tools/release/bundle.ts'
import type { Bench } from './bench.ts'
import { usageOfTree } from './process-tree.ts'

/** A full run waits for the first round of the self-check, and for most of V8's compilation. */
const TIMES = {
  quick: { settleMs: 30_000, measureMs: 15_000 },
  full: { settleMs: 180_000, measureMs: 60_000 },
}

export const bench: Bench = {
  name: 'idle',
  summary:
    'CPU time of an idle cluster and of the demo vs. another checkout (--project DIR, --only attached|demo)',
  flags: ['project', 'only'],
  async run({ quick, flags }) {
    const { skip } = needs('geth')
    if (skip !== undefined) exitWithError('bench', skip)
    const { settleMs, measureMs } = TIMES[quick ? 'quick' : 'full']
    const projects = [ROOT, resolve(flags['project'] ?? ROOT)]
    const rows = []
    for (const what of ['attached', 'demo'].filter((one) => one === (flags['only'] ?? one))) {
      await using stack = new AsyncDisposableStack()
      const rig =
        what === 'attached'
          ? await startAttachedRig({ accounts: 100, slots: 100, seed: 'idle', history: 4 })
          : undefined
      stack.defer(() => rig?.stop())
      const args = rig ? [`--client=ipc:${rig.socket}`] : []
      const pids = await Promise.all(projects.map((project) => startDev(project, args, stack)))
      await sleep(settleMs)
      const before = pids.map((pid) => ({ pid, ...usageOfTree(pid), atMs: performance.now() }))
      await sleep(measureMs)
      const [cores = 0, otherCores = 0] = before.map(
        ({ pid, cpuSeconds, atMs }) =>
          (1_000 * (usageOfTree(pid).cpuSeconds - cpuSeconds)) / (performance.now() - atMs),
      )
      assert.ok(cores > 0 && otherCores > 0, 'both clusters are still running')
      rows.push({ what, server: 'drover', cores, otherCores, ratio: cores / otherCores })
    }
    return { rows, headline: Object.fromEntries(rows.map(({ what, ratio }) => [what, ratio])) }
  },
}

/** Runs `drover dev` of a checkout until `stack` is disposed of. Returns its PID once it is ready. */
async function startDev(
  project: string,
  args: readonly string[],
  stack: AsyncDisposableStack,
): Promise<number> {
  const ports = [`--port=${await freePort()}`, `--dashboard-port=${await freePort()}`]
  const child = spawn(process.execPath, [join(project, 'bin', 'drover.mjs'), 'dev', ...args, ...ports], {
    cwd: project,
    env: { ...process.env, DROVER_FOLLOW_NODE: undefined }, // both run on their defaults
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
  })
  const exited = once(child, 'exit')
  stack.defer(async () => {
    child.kill('SIGTERM')
    await exited
  })
  const [message] = await Promise.race([once(child, 'message'), exited])
  assert.equal(message?.kind, 'ready')
  return child.pid as number
}
