/**
 * Benchmark: failover of the control store. It measures the time from killing the leader with SIGKILL until a
 * write that was issued after the kill completes, while other clients keep reading and writing.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Control } from '#control/control.ts'
import { percentile } from './control-load.ts'
import { type Engine, ENGINES, startControlRig } from '#test/e2e/control/rig.ts'
import { needs } from '#test/support/prerequisites.ts'
import { integerFlag, choiceFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'

/** How long commands and gateways retry a request. */
const TIMEOUT_MS = 5_000

export const bench: Bench = {
  name: 'control-failover',
  summary: "failover time after the control store's leader is killed vs. etcd with the same election timeout",
  flags: ['kills', 'engine'],
  async run({ quick, flags }) {
    const only =
      choiceFlag(flags, 'engine', ENGINES) ?? (needs('etcd').skip === undefined ? undefined : 'drover')
    const rows: BenchRow[] = []
    for (const engine of only ? [only] : ENGINES)
      rows.push(await killLeaders(engine, integerFlag(flags, 'kills', quick ? 8 : 100)))
    return { rows }
  },
}

async function killLeaders(server: Engine, kills: number): Promise<BenchRow> {
  await using rig = await startControlRig(server)
  const [timed, ...others] = [rig.client(TIMEOUT_MS), rig.client(TIMEOUT_MS), rig.client(TIMEOUT_MS)]
  const counts = { operations: 0, failed: 0 }
  const count = (call: Promise<unknown>) =>
    call.then(
      () => counts.operations++,
      () => counts.failed++,
    )
  const write = (control: Control) => count(control.write([{ key: 'k', value: 'v' }]))
  const pausesMs: number[] = []
  const working = others.map(async (control) => {
    while (pausesMs.length < kills) await Promise.all([write(control), count(control.get('k')), sleep(30)])
  })
  while (pausesMs.length < kills) {
    await sleep(100 + 30 * Math.random())
    const { process } = await rig.leader()
    await write(timed)
    const killedMs = performance.now()
    await process.kill('SIGKILL')
    await write(timed)
    pausesMs.push(performance.now() - killedMs)
    await process.start()
  }
  await Promise.all(working)
  for (const control of [timed, ...others]) control.close()
  const [p50Ms, p99Ms, maxMs] = [0.5, 0.99, 1].map((share) => percentile(pausesMs, share))
  return { what: 'leader killed', server, kills, p50Ms, p99Ms, maxMs, ...counts }
}
