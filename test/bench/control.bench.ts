/**
 * Benchmark: throughput and latency of the control store vs. etcd, with three members each and one HTTP
 * client that alternates between them. Both sync each write on a majority before they respond.
 */
import { loadOf, percentile, type Workload } from './control-load.ts'
import { type ControlRig, startControlRig } from '#test/e2e/control/rig.ts'
import { needs } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { type LoadSpec, measure, startLoad } from './load.ts'
import { pin } from './pinned-process.ts'

const CASES: readonly (readonly [Workload, connections: number, at: 'leader' | 'follower'])[] = [
  ['write', 64, 'leader'],
  ['write', 256, 'leader'],
  ['write', 1, 'leader'],
  ['linearizable', 64, 'leader'],
  ['linearizable', 64, 'follower'],
  ['lease', 64, 'leader'],
  ['any', 64, 'follower'],
]

export const bench: Bench = {
  name: 'control',
  summary: 'writes and reads of the control store vs. etcd',
  flags: ['rounds', 'seconds', 'only'],
  async run({ quick, flags, log }) {
    const { skip } = needs('etcd')
    if (skip !== undefined) exitWithError('bench control', skip)
    const seconds = integerFlag(flags, 'seconds', quick ? 1 : 2)
    await using drover = await startControlRig('drover')
    await using etcd = await startControlRig('etcd')
    const load = startLoad({ core: 0 })
    const rows: BenchRow[] = []
    for (const [work, connections, at] of CASES) {
      const what = work === 'write' ? work : `read ${work} at ${at}`
      if (!`${what} ${connections}`.includes(flags['only'] ?? '')) continue
      const run = async (rig: ControlRig, until: LoadSpec['until'], kind = work) => {
        const leader = await rig.leader()
        const { port } = rig.members.find((member) => (member === leader) === (at === 'leader')) ?? leader
        const report = await measure(
          load,
          { ...loadOf(rig.engine, kind), port, connections, until },
          rig.members.map(({ process }) => process.pid ?? 0),
        )
        return { ...report, perSecond: report.requests / report.seconds }
      }
      // With --only, the write cases may have been skipped, so the keys do not exist yet.
      if (work !== 'write' && rows.length === 0)
        for (const rig of [drover, etcd]) await run(rig, { seconds: 3 }, 'write')
      // Reads come last. Only one member is busy then, so pin the members to the core that the client does
      // not use.
      if (work !== 'write')
        for (const { process } of [...drover.members, ...etcd.members]) pin(process.pid ?? 0, 1)
      log(`${what}, ${connections} connections`)
      for (const rig of [drover, etcd]) await run(rig, { seconds: rows.length === 0 ? 4 : 0.5 })
      const rounds = []
      for (let left = integerFlag(flags, 'rounds', quick ? 1 : 5); left > 0; left--)
        rounds.push({ drover: await run(drover, { seconds }), etcd: await run(etcd, { seconds }) })
      for (const server of ['drover', 'etcd'] as const) {
        const reports = rounds.map((round) => ({
          ...round[server],
          timesEtcd: round[server].perSecond / round.etcd.perSecond,
        }))
        const medians = (['perSecond', 'timesEtcd', 'us', 'p50Ms', 'p99Ms'] as const).map((name) => [
          name,
          percentile(
            reports.map((report) => report[name]),
            0.5,
          ),
        ])
        rows.push({ what, server, connections, ...Object.fromEntries(medians) })
      }
    }
    await load.close()
    return { rows }
  },
}
