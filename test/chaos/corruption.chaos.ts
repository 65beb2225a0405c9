/** Chaos scenario: after a flipped bit, a zeroed or outdated page, or a truncated file, each read is right or an error (P4). */
import { sized } from '#test/support/size.ts'
import { type Context, type FaultTable, procedures, type Violations } from './chaos.ts'
import { repairTable } from './corruption/cluster.ts'
import { runFileFaults } from './corruption/file-faults.ts'

export const corruption: readonly FaultTable[] = [
  { name: 'files', minutes: 1, ...procedures({ 'every-kind': damageFiles }) },
  repairTable,
]

async function damageFiles({ seed, log }: Context): Promise<Violations> {
  const { verdict, violations } = await runFileFaults({ from: seed, to: seed + sized(200, 1_000) })
  log(verdict)
  return violations
}
