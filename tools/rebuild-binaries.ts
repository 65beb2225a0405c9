/**
 * Rebuilds the committed binaries from a temporary copy of their sources, and compares the
 * bytes (docs/internals/releasing.md). Exits with 0 only if all are identical. All dependencies are compiled from scratch,
 * unless CARGO_TARGET_DIR names a build cache.
 */
import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { isBuildableHere, localCompilers, readManifest, sourcesOf } from './check/crate-hashes.ts'
import { BINARIES, type Binary, buildScriptOf } from './release/binaries.ts'

const ROOT = join(import.meta.dirname, '..')

const copy = mkdtempSync(join(tmpdir(), 'drover-binaries-'))
try {
  const results = BINARIES.map((binary) => ({ binary, problem: rebuild(binary) }))
  for (const { binary, problem } of results)
    console.log(`${binary.folder}/${binary.file}: ${problem ?? 'identical'}`)
  const identical = results.filter(({ problem }) => problem === undefined).length
  console.log(`${identical} of ${results.length} binaries reproduced`)
  process.exitCode = identical === results.length ? 0 : 1
} finally {
  rmSync(copy, { recursive: true, force: true })
}

/** Builds a binary in the copy. Returns the problem, or undefined if the result equals the committed file. */
function rebuild(binary: Binary): string | undefined {
  if (!isBuildableHere(binary)) return 'cannot be rebuilt on this platform: use Linux on x64'
  for (const source of sourcesOf(binary)) cpSync(join(ROOT, source), join(copy, source))
  const { status } = spawnSync('bash', [join(copy, buildScriptOf(binary)), binary.name], { stdio: 'inherit' })
  if (status !== 0) return 'the build failed: see its output above'

  const path = join(binary.folder, binary.file)
  if (readFileSync(join(copy, path)).equals(readFileSync(join(ROOT, path)))) return undefined
  const recorded = readManifest(binary).cCompiler
  const local = localCompilers(binary).cCompiler
  return recorded === local
    ? `differs from its sources: run npm run build -- ${binary.name}`
    : `differs, but was built with ${recorded} and rebuilt with ${local}: retry with the same C compiler`
}
