/**
 * Adds the prebuilt native modules of other platforms to `node_modules`, so that `npm pack` includes them.
 *
 * The package bundles the dependencies that would make `npm install` warn about engines or install scripts
 * (`bundleDependencies`). npm never downloads the dependencies of a bundled package, so the tarball must carry
 * their binaries for every supported platform.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ROOT } from './bundle.ts'

const PREBUILD = /^node_modules\/(.+-(?:linux|darwin)-(?:x64|arm64)(?:-gnu|-musl)?)$/

interface LockEntry {
  readonly version: string
  readonly integrity: string
  readonly inBundle?: true
}

/** Lists the platform packages that the tarball must contain, according to the lockfile. */
export function bundledPrebuilds(): (LockEntry & { readonly name: string })[] {
  const { packages } = JSON.parse(readFileSync(join(ROOT, 'package-lock.json'), 'utf8')) as {
    packages: Record<string, LockEntry>
  }
  return Object.entries(packages).flatMap(([path, entry]) => {
    const name = PREBUILD.exec(path)?.[1]
    return name !== undefined && entry.inBundle ? [{ ...entry, name }] : []
  })
}

/** Downloads and unpacks the missing platform packages. @throws if a download does not match the lockfile */
export function fetchPrebuilds(): void {
  const directoryOf = (name: string): string => join(ROOT, 'node_modules', name)
  const missing = bundledPrebuilds().filter(
    ({ name }) => !existsSync(join(directoryOf(name), 'package.json')),
  )
  if (missing.length === 0) return
  const downloads = mkdtempSync(join(tmpdir(), 'drover-prebuilds-'))
  try {
    const specs = missing.map(({ name, version }) => `${name}@${version}`)
    // The explicit flags override those that an enclosing `npm pack` passes down in the environment.
    const args = ['pack', '--json', '--prefer-offline', '--no-dry-run', `--pack-destination=${downloads}`]
    const packed = JSON.parse(execFileSync('npm', [...args, ...specs], { cwd: ROOT, encoding: 'utf8' })) as {
      name: string
      integrity: string
      filename: string
    }[]
    for (const { name, integrity } of missing) {
      const tarball = packed.find((each) => each.name === name)
      if (tarball?.integrity !== integrity) throw new Error(`${name} does not match package-lock.json`)
      mkdirSync(directoryOf(name), { recursive: true })
      execFileSync('tar', ['xzf', join(downloads, tarball.filename), '--strip-components=1'], {
        cwd: directoryOf(name),
      })
    }
  } finally {
    rmSync(downloads, { recursive: true, force: true })
  }
}

if (import.meta.main) fetchPrebuilds()
