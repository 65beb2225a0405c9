/**
 * Checks that the committed binaries match their sources. The `manifest.json` of a crate records the compiler,
 * the hash of the sources and the sha256 of the binary. `npm run check` recomputes both hashes;
 * `npm run build:core` and `npm run build:native` rebuild a binary and write its manifest.
 */
import { createHash } from 'node:crypto'
import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '..')
const CRATES = [
  { name: 'core', folder: 'crates', binary: 'drover_evm.wasm', isBuiltHere: true },
  {
    name: 'native',
    folder: 'crates/native',
    binary: 'linux-x64.node',
    isBuiltHere: process.arch === 'x64',
  },
] as const
const BUILDERS_PATH = /\/(home|root|Users|tmp)\/|\/registry\/src\//

type Crate = (typeof CRATES)[number]

interface Hashes {
  readonly sourcesSha256: string
  readonly moduleSha256: string
}

/** Describes each mismatch. Empty if the binaries were built from these sources. */
export function checkCoreHashes(): readonly string[] {
  return CRATES.flatMap((crate) => {
    const { name, folder, binary } = crate
    const recorded = JSON.parse(read(folder, 'manifest.json').toString()) as Hashes
    const found = hashesOf(crate)
    const problems: string[] = []
    if (recorded.sourcesSha256 !== found.sourcesSha256)
      problems.push(`${folder}/ has changed since ${binary} was built: run npm run build:${name}`)
    if (recorded.moduleSha256 !== found.moduleSha256)
      problems.push(`${folder}/${binary} does not match its manifest`)
    if (BUILDERS_PATH.test(read(folder, binary).toString('latin1')))
      problems.push(`${folder}/${binary} holds a path of the machine that built it: map it in build.sh`)
    return problems
  })
}

function hashesOf({ folder, binary }: Crate): Hashes {
  const files = globSync(['Cargo.*', 'src/**/*.rs'], { cwd: join(ROOT, folder) }).sort()
  const sources = files.flatMap((file) => [`${file}\n`, read(folder, file)])
  return {
    sourcesSha256: sha256(read('crates', 'build.sh'), ...sources),
    moduleSha256: sha256(read(folder, binary)),
  }
}

function read(folder: string, file: string): Buffer {
  return readFileSync(join(ROOT, folder, file))
}

function sha256(...parts: readonly (string | Uint8Array)[]): string {
  const hash = createHash('sha256')
  for (const part of parts) hash.update(part)
  return hash.digest('hex')
}

if (import.meta.main && process.argv[2] === '--write') {
  const [name, compiler] = process.argv.slice(3)
  for (const crate of CRATES.filter((one) => one.name === name && one.isBuiltHere)) {
    const manifest = JSON.stringify({ compiler, ...hashesOf(crate) }, null, 2)
    writeFileSync(join(ROOT, crate.folder, 'manifest.json'), `${manifest}\n`)
  }
}
