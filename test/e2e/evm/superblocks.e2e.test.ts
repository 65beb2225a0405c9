/** Runs the fuzzer of superblocks with new seeds. `FUZZ_SEED` repeats the seed of a failure, and `FUZZ_MINUTES` sets the time. */
import test from 'node:test'
import { addon, NEEDS_ADDON, withNewInstances } from '#test/support/evm-builds.ts'
import { SuperblockFuzzer } from '#test/support/superblock-fuzzer.ts'

const MINUTES = Number(process.env['FUZZ_MINUTES'] ?? 6)
const SEED = process.env['FUZZ_SEED']

test('new random programs have the same outcomes with and without superblocks (native)', NEEDS_ADDON, (t) =>
  t.diagnostic(withNewInstances(addon, fuzz)),
)

test('new random programs have the same outcomes with and without superblocks (WebAssembly)', (t) =>
  t.diagnostic(withNewInstances(undefined, fuzz)))

/** Fuzzes for half of the time, and returns what it has seen. */
function fuzz(): string {
  const fuzzer = new SuperblockFuzzer()
  const startMs = Date.now()

  let seeds = 0
  do fuzzer.run(SEED ?? `${startMs}-${seeds++}`)
  while (SEED === undefined && Date.now() - startMs < (MINUTES * 60_000) / 2)

  return JSON.stringify({ seeds, ...Object.fromEntries(fuzzer.seen) })
}
