/**
 * `node tools/linearizability.ts DIR`: runs the linearizability checker on each history listed in
 * `DIR/verdicts.json`, and compares the result with the expected verdict (docs/internals/control-store.md).
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { judgeHistories } from '#test/conformance/runner/histories.ts'
import { exitWithError } from './lib/flags.ts'

const [dir, ...rest] = process.argv.slice(2)
if (dir === undefined || rest.length > 0 || !existsSync(join(dir, 'verdicts.json')))
  exitWithError(
    'linearizability',
    'expected one directory that contains verdicts.json: node tools/linearizability.ts DIR',
  )

const counts = { passed: 0, failed: 0, skipped: 0 }
for (const [file, verdict] of judgeHistories(dir)) {
  counts[verdict.kind]++
  if (verdict.kind !== 'passed') console.log(`${verdict.kind} ${file}: ${verdict.reason}`)
}
console.log(`${counts.passed} passed, ${counts.failed} failed, ${counts.skipped} skipped`)
process.exitCode = counts.failed > 0 || counts.passed === 0 ? 1 : 0
