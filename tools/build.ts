/** `npm run build -- NAME…`: builds committed binaries, and updates their manifests (docs/internals/releasing.md). */
import { spawnSync } from 'node:child_process'
import { writeManifest } from './check/crate-hashes.ts'
import { exitWithError } from './lib/flags.ts'
import { BINARIES, buildScriptOf } from './release/binaries.ts'

const names = process.argv.slice(2)
const binaries = BINARIES.filter(({ name }) => names.includes(name))
if (binaries.length === 0 || binaries.length < new Set(names).size)
  exitWithError('build', `expected some of ${BINARIES.map(({ name }) => name).join(', ')}`)
for (const binary of binaries) {
  if (spawnSync('bash', [buildScriptOf(binary), binary.name], { stdio: 'inherit' }).status !== 0)
    process.exit(1)
  writeManifest(binary)
}
