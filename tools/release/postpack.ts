/**
 * The `postpack` script: removes the `prepare` script from the packed manifest. Only a git URL needs it
 * (`git-install.ts`), and npm warns about it when it installs a tarball, although it never runs it there.
 * The hashes that `npm pack` prints are those of the tarball before this step.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { gunzipSync, gzipSync } from 'node:zlib'

/** Rewrites a tarball that was packed with the given `package.json`. */
export function removePrepareScript(tarball: string, manifestPath: string): void {
  const manifest = readFileSync(manifestPath, 'utf8')
  const archive = gunzipSync(readFileSync(tarball))
  const offset = archive.indexOf(manifest)
  assert(offset >= 0, 'the tarball contains the manifest')

  // Overwrite the entry with spaces, so that the file keeps the size that its tar header states.
  archive.write(
    manifest.replace(/"prepare": ".*",/, (entry) => ' '.repeat(entry.length)),
    offset,
  )
  writeFileSync(tarball, gzipSync(archive))
}

// Only `npm pack` writes a file. `npm publish` packs in memory, and npm does not warn about a registry's package.
const hasTarball = process.env['npm_command'] === 'pack' && process.env['npm_config_dry_run'] !== 'true'

if (import.meta.main && hasTarball) {
  const { INIT_CWD = '.', npm_config_pack_destination = '.', npm_package_version } = process.env
  const tarball = resolve(INIT_CWD, npm_config_pack_destination, `drover-${npm_package_version}.tgz`)
  removePrepareScript(tarball, 'package.json')
}
