/** Rebuilds a committed binary from a temporary copy of its sources, and compares the bytes. */
import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempDisposableSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { isBuildableHere, localCompilers, readManifest, sourcesOf } from '#tools/check/crate-hashes.ts'
import { type Binary, buildScriptOf } from '#tools/release/binaries.ts'
import type { Outcome } from './outcome.ts'

/** Another C compiler makes other bytes, so with one of those this shows only that the sources build. */
export function rebuild(binary: Binary): Outcome {
  if (!isBuildableHere(binary)) return { verdict: 'skipped', reason: 'it builds only on Linux x64' }

  using copy = mkdtempDisposableSync(join(tmpdir(), 'drover-binaries-'))
  for (const source of sourcesOf(binary)) cpSync(source, join(copy.path, source))
  const script = join(copy.path, buildScriptOf(binary))
  if (spawnSync('bash', [script, binary.name], { stdio: 'inherit' }).status !== 0)
    return { verdict: 'FAILED', reason: 'the build failed: see its output above' }

  const path = join(binary.folder, binary.file)
  if (readFileSync(join(copy.path, path)).equals(readFileSync(path)))
    return { verdict: 'ok', reason: `${path} is identical` }

  const recorded = readManifest(binary).cCompiler
  const local = localCompilers(binary).cCompiler
  return recorded === local
    ? { verdict: 'FAILED', reason: `${path} differs from its sources: run npm run build -- ${binary.name}` }
    : { verdict: 'skipped', reason: `it builds with ${local}, but can be compared only with ${recorded}` }
}
