/**
 * Checks that the committed binaries match their sources, without a Rust toolchain. A crate's `manifest.json`
 * records the compilers, a hash of the sources and the SHA-256 of the binary, and `npm run check` recomputes both
 * hashes. `npm run build` records them. Only `tools/native.ts` proves that the sources produce the
 * binary.
 */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { BINARIES, type Binary } from '#tools/release/binaries.ts'

const ROOT = join(import.meta.dirname, '..', '..')
const LOCAL_PATH = /\/(home|root|Users|tmp)\/|\/registry\/src\//
/** The newest symbol versions of the oldest supported system, RHEL 9 (docs/introduction/supported.md). */
const SYMBOL_VERSIONS_MAX = { GLIBC: '2.34', GLIBCXX: '3.4.29', CXXABI: '1.3.13', GCC: '7.0.0' }
/** An upgrade of the package therefore fails the check until its module has been rebuilt. */
const LMDB_SOURCES = [
  'vendor/lmdb/*.{sh,patch,h,c}',
  'node_modules/lmdb/src/*',
  'node_modules/lmdb/dependencies/{lmdb/libraries/liblmdb,lz4/lib}/*.{c,h}',
  'node_modules/node-addon-api/*.h',
]

interface Hashes {
  readonly sourcesSha256: string
  readonly moduleSha256: string
}

interface Compilers {
  readonly compiler: string
  /** Only for the addons, which contain C libraries. */
  readonly cCompiler?: string
}

/** Compares the binaries and their sources with the manifests. Returns a message for each mismatch. */
export function checkCrateHashes(): readonly string[] {
  return BINARIES.flatMap((binary) => {
    const { name, folder, file } = binary
    const recorded = readManifest(binary)
    const actual = hashesOf(binary)
    const problems: string[] = []
    if (recorded.sourcesSha256 !== actual.sourcesSha256)
      problems.push(
        `the sources of ${folder}/${file} have changed since it was built: run npm run build -- ${name}`,
      )
    if (recorded.moduleSha256 !== actual.moduleSha256)
      problems.push(`${folder}/${file} does not match its manifest: run npm run build -- ${name}`)

    const contents = read(`${folder}/${file}`).toString('latin1')
    if (LOCAL_PATH.test(contents))
      problems.push(`${folder}/${file} contains a path of the build machine: remap it in its build.sh`)
    for (const version of unsupportedSymbolVersions(contents))
      problems.push(`${folder}/${file} needs ${version}, which a supported system lacks: link it statically`)
    return problems
  })
}

/**
 * Lists the symbol versions in an ELF file that are too new for a supported system. No test would notice them,
 * because a machine with a new compiler also has its libraries.
 */
export function unsupportedSymbolVersions(contents: string): string[] {
  return Object.entries(SYMBOL_VERSIONS_MAX).flatMap(([library, max]) => {
    const needed = contents.match(new RegExp(`(?<=\\0)${library}_[\\d.]+(?=\\0)`, 'g')) ?? []
    return needed.filter((name) => name.localeCompare(`${library}_${max}`, 'en', { numeric: true }) > 0)
  })
}

/** Reads the manifest of a binary. */
export function readManifest({ folder }: Binary): Compilers & Hashes {
  return JSON.parse(read(`${folder}/manifest.json`).toString()) as Compilers & Hashes
}

/** Records the compilers and hashes of a binary that has just been built. */
export function writeManifest(binary: Binary): void {
  if (!isBuildableHere(binary)) return
  const manifest = JSON.stringify({ ...localCompilers(binary), ...hashesOf(binary) }, null, 2)
  writeFileSync(join(ROOT, binary.folder, 'manifest.json'), `${manifest}\n`)
}

/** Lists the files that a binary is built from, relative to the repository root. */
export function sourcesOf({ name }: Binary): string[] {
  if (name.startsWith('lmdb')) return globSync(LMDB_SOURCES, { cwd: ROOT }).sort()
  // The addon contains the EVM too, and cargo loads the whole workspace to build either.
  const code = name === 'native' ? ['crates/*/src/**/*.rs'] : ['crates/evm/src/**/*.rs']
  const own = globSync(['crates/Cargo.*', 'crates/*/Cargo.toml', ...code], { cwd: ROOT })
  return ['crates/build.sh', 'crates/rust-toolchain.toml', ...own.sort()]
}

/** Returns whether a build on this machine produces the committed file, rather than an addon for another platform. */
export function isBuildableHere({ name }: Binary): boolean {
  return name === 'wasm' || (process.platform === 'linux' && process.arch === 'x64')
}

/** Returns the versions of the compilers that build a binary on this machine. */
export function localCompilers({ name }: Binary): Compilers {
  // Without the override, rustup selects the toolchain from rust-toolchain.toml.
  const { RUSTUP_TOOLCHAIN: _, ...env } = process.env
  const version = (program: string): string =>
    execFileSync(program, ['--version'], { cwd: join(ROOT, 'crates'), env, encoding: 'utf8' }).replace(
      /\n.*/s,
      '',
    )
  if (name === 'lmdb-arm64')
    return { compiler: version('aarch64-linux-gnu-g++'), cCompiler: version('aarch64-linux-gnu-gcc') }
  if (name === 'lmdb')
    return { compiler: version(env['CXX'] ?? 'c++'), cCompiler: version(env['CC'] ?? 'cc') }
  return { compiler: version('rustc'), ...(name === 'native' && { cCompiler: version(env['CC'] ?? 'cc') }) }
}

function hashesOf(binary: Binary): Hashes {
  return {
    sourcesSha256: sha256(...sourcesOf(binary).flatMap((path) => [`${path}\n`, read(path)])),
    moduleSha256: sha256(read(`${binary.folder}/${binary.file}`)),
  }
}

function read(path: string): Buffer {
  return readFileSync(join(ROOT, path))
}

function sha256(...chunks: readonly (string | Uint8Array)[]): string {
  const hash = createHash('sha256')
  for (const chunk of chunks) hash.update(chunk)
  return hash.digest('hex')
}
