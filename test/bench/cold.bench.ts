/**
 * The bed of `workload` on a disk with a delay for each read, beside geth on the same disk.
 * docs/reference/benchmarks.md describes the method.
 *
 *   --only NAME,…  bursts of calls (cold/calls.ts), `master` or `sync`. By default, `--quick` runs only three bursts.
 *   --delay-ms MS  the time of one read
 *   --beside DIR   also measures another installed checkout
 *   --keep DIR     works in this new directory, and leaves the logs there
 */
import { join, resolve } from 'node:path'
import { gethVersionOf } from '#test/support/geth-version.ts'
import { GETH, needs } from '#test/support/prerequisites.ts'
import { exitWithError, integerFlag, numberFlag } from '#tools/lib/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { type Burst, BURSTS, measureCalls } from './cold/calls.ts'
import { measureMaster } from './cold/master.ts'
import { type Checkout, flushBed } from './cold/rig.ts'
import { SlowDisk } from './cold/slow-disk.ts'
import { measureSync } from './cold/sync.ts'
import { openBed } from './workload/bed.ts'
import { createRunDir } from './workload/run-dir.ts'
import { bundleCheckout } from './workload/other-checkout.ts'

const CALLS = Object.keys(BURSTS) as Burst[]
const PARTS = [...CALLS, 'master', 'sync']
const QUICK_PARTS = ['concurrent', 'multicall', 'quote']
const SYNCED_ENTRIES = { quick: 200_000, full: 1_000_000 }
const HEADLINE = ['concurrent', 'multicall', 'warm_beside_cold']
/** Ten times a network volume's, so that it outweighs the CPU time of FUSE and the callers on a small machine. */
const DELAY_MS = 10

export const bench: Bench = {
  name: 'cold',
  summary: 'calls vs. geth, new blocks and state sync, with the state on a slow disk',
  flags: ['only', 'delay-ms', 'rounds', 'beside', 'keep'],
  async run({ quick, flags, log }) {
    const parts: readonly string[] = flags['only']?.split(',') ?? (quick ? QUICK_PARTS : PARTS)
    const unknown = parts.find((part) => !PARTS.includes(part))
    if (unknown !== undefined)
      exitWithError('--only', `expected values from ${PARTS.join(', ')}, got ${unknown}`)
    const delayMs = numberFlag(flags, 'delay-ms', DELAY_MS)
    const rounds = integerFlag(flags, 'rounds', quick ? 3 : 5)
    const { skip } = needs('geth', 'fuse')
    if (skip !== undefined) exitWithError('bench cold', skip)

    // The self-check would count as forwarded calls, and read pages at times of its own.
    process.env['DROVER_SKIP_SELF_CHECK'] = '*'
    const size = quick ? 'quick' : 'full'
    const bed = await openBed(size, log)
    const runDir = createRunDir(flags['keep'])
    const checkouts: Checkout[] = [{ server: 'drover' }]
    if (flags['beside'] !== undefined)
      checkouts.push({
        server: 'beside',
        project: bundleCheckout(resolve(flags['beside']), join(runDir, 'checkout')),
      })
    const rig = {
      bed,
      runDir,
      disk: await SlowDisk.mount(join(runDir, 'disk')),
      delayMs,
      rounds,
      checkouts,
      log,
    }

    const rows: BenchRow[] = []
    const bursts = CALLS.filter((burst) => parts.includes(burst))
    if (bursts.length > 0) rows.push(...(await measureCalls(bursts, { ...rig, bed: await flushBed(bed) })))
    if (parts.includes('master')) rows.push(...(await measureMaster(rig)))
    if (parts.includes('sync')) rows.push(...(await measureSync(SYNCED_ENTRIES[size], rig)))

    const ratioAt = (what: string): number | undefined => {
      const row = rows.find((one) => one.server === 'drover' && one.what === what)
      return row && Number(Number(row['ratio']).toFixed(3))
    }
    return {
      rows,
      more: { delay_ms: delayMs, leaves: bed.leaves, geth: gethVersionOf(GETH) ?? 'unknown' },
      headline: Object.fromEntries(HEADLINE.map((what) => [what, ratioAt(what)])),
    }
  },
}
