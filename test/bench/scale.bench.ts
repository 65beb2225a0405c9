/**
 * Benchmark: how costs grow with the size of the state, up to one that is many times the memory of its replica. It
 * fails if they grow faster than the state (scale/verdict.ts). It needs Linux, the right to create a memory cgroup, and
 * 26 GB in the temporary directory for 100 million entries.
 *
 *   --sizes N,…   millions of accounts and slots; at least 0.02 (default: 10,30,100)
 *   --memory MIB  the memory limit (default: 1024)
 *   --blocks N    the blocks that each replica applies (default: 48, enough for diff layers to be merged)
 */
import { statfsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { cgroupsMissing } from '#test/chaos/memory-cgroup.ts'
import '#test/support/wasm.ts'
import { exitWithError, integerFlag } from '#tools/lib/flags.ts'
import type { Bench } from './bench.ts'
import { Bed } from './scale/bed.ts'
import { runPhases } from './scale/phases.ts'
import { shapeOf } from './scale/state.ts'
import { type Result, rowOf, violationsOf } from './scale/verdict.ts'

const SIZE_MIN = 0.02
/** Two copies of the state and a trie. */
const DISK_BYTES_PER_ENTRY = 260

export const bench: Bench = {
  name: 'scale',
  summary: 'state sync, the trie, blocks, reads, a snapshot and a restore as the state outgrows memory',
  flags: ['sizes', 'memory', 'blocks'],
  async run({ quick, flags, log }) {
    const sizes = (flags['sizes'] ?? (quick ? '0.3' : '10,30,100')).split(',').map(Number)
    const memoryBytes = integerFlag(flags, 'memory', 1_024) * 2 ** 20
    const blocks = integerFlag(flags, 'blocks', quick ? 8 : 48)
    const problem = sizesProblem(sizes) ?? cgroupsMissing()
    if (problem !== undefined) exitWithError('bench scale', problem)
    const results: Result[] = []
    for (const size of sizes) {
      using bed = new Bed(memoryBytes)
      const shape = shapeOf(size * 1e6)
      log(`generating ${shape.entries} accounts and slots in ${bed.dir}`)
      for await (const measured of runPhases(bed, shape, blocks)) {
        results.push({ ...measured, size })
        log(JSON.stringify(rowOf({ ...measured, size })))
      }
    }
    const byPhase = Map.groupBy(
      results.toSorted((a, b) => a.size - b.size),
      ({ phase }) => phase,
    )
    return { rows: [...byPhase.values()].flat().map(rowOf), violations: violationsOf(results) }
  },
}

function sizesProblem(sizes: readonly number[]): string | undefined {
  if (!sizes.every((size) => size >= SIZE_MIN))
    return `--sizes takes millions of entries, each at least ${SIZE_MIN}, as in 10,30,100`
  const { bavail, bsize } = statfsSync(tmpdir())
  const neededBytes = 1e6 * Math.max(...sizes) * DISK_BYTES_PER_ENTRY
  if (bavail * bsize >= neededBytes) return undefined
  return `${tmpdir()} needs ${Math.ceil(neededBytes / 1e9)} GB of free space: set TMPDIR, or choose smaller --sizes`
}
