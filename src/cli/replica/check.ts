/** `drover check`: reports whether a stopped store matches its state root. */
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { CheckResult } from '#store/trie/check.ts'
import { defineCommand } from '#cli/command.ts'
import { checkOptions, checkStore } from '#service/replica/check.ts'

export const checkCommand = defineCommand({
  name: 'check',
  description:
    'Verifies the checksums of all tables and chunks, and marks damaged ones, which the next start replaces. Then recomputes the state root. If the store has a state trie, reports the first key at which the two differ; otherwise compares only the root. The store must hold the full state.',
  examples: ['drover check --datadir ./r1'],
  options: checkOptions,
  async run({ values }) {
    const startedMs = performance.now()
    report(await checkStore(values), (performance.now() - startedMs) / 1_000)
  },
})

function report(result: CheckResult, seconds: number): void {
  if (result.kind === 'differs') {
    const { what, expected, computed } = result
    throw new Fault(
      'check/mismatch',
      `store is inconsistent: ${what} is ${expected}, but the flat state yields ${computed}; delete the data directory to resync`,
      { what, expected, computed },
    )
  }

  const { block, root, accounts, slots } = result
  process.stdout.write(
    `block ${block}: ${accounts} accounts and ${slots} slots match the header's state root ${toHex(root)} (${seconds.toFixed(1)} s)\n`,
  )
}
