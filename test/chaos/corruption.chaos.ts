/** Chaos scenario: damaged files (promise P4). `--part NAME` runs only one of its parts. */
import type { ChaosOptions, ChaosReport, ChaosScenario } from './chaos.ts'
import { runFileFaults } from './corruption/file-faults.ts'
import { runClusterFaults } from './corruption/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'

const PARTS: Readonly<Record<string, (options: ChaosOptions) => Promise<ChaosReport>>> = {
  files: ({ quick, flags: { seed } }) =>
    runFileFaults(
      seed === undefined
        ? { from: 0, to: quick ? 200 : 1_000 }
        : { from: Number(seed), to: Number(seed) + 1 },
    ),
  cluster: runClusterFaults,
}

export const scenario: ChaosScenario = {
  name: 'corruption',
  summary:
    'after a flipped bit, a zeroed or outdated page, or a truncated file, each read is right or an error',
  flags: ['part', 'seed'],
  missing: ({ part }) => (part === 'files' ? undefined : needs('geth').skip),
  async run(options) {
    const reports: ChaosReport[] = []
    for (const [name, run] of Object.entries(PARTS))
      if ((options.flags['part'] ?? name) === name) reports.push(await run(options))
    return {
      verdict: reports.map(({ verdict }) => verdict).join('; '),
      violations:
        reports.length === 0
          ? [`--part must be one of ${Object.keys(PARTS).join(', ')}`]
          : reports.flatMap(({ violations }) => violations),
      counts: Object.assign({}, ...reports.map(({ counts }) => counts)),
    }
  },
}
