/**
 * `node tools/fuzz-http.ts [HEADS] [SEED]`: differential fuzzing of Drover's HTTP parser against llhttp, on
 * mutated request heads. Exits with code 1 if it finds a difference that is not allowed.
 */
import { compareHeads } from '#io/node/http/testing/compare-heads.ts'

const count = Number(process.argv[2] ?? 300_000)
const seed = Number(process.argv[3] ?? Date.now() & 0xffff_ffff)
if (!Number.isInteger(count) || count < 1 || !Number.isInteger(seed)) {
  console.error('usage: node tools/fuzz-http.ts [HEADS] [SEED]')
  process.exit(2)
}
const { differences, ...counts } = compareHeads(count, seed)
console.log(`${count} heads, seed ${seed}: ${JSON.stringify(counts)}`)
for (const difference of differences) console.log(difference)
process.exitCode = differences.length === 0 ? 0 : 1
