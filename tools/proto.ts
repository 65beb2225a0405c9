/**
 * `node tools/proto.ts`: generates src/cluster/feed/codec/gen/ from proto/ with buf and protoc-gen-es, offline. With
 * --check it changes nothing, and fails if the committed files are stale, or if `buf breaking` finds a change that
 * breaks readers of the last release. --release saves the current schema as that of the last release.
 */
import { spawnSync } from 'node:child_process'
import { globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join, resolve } from 'node:path'

const OUT = 'src/cluster/feed/codec/gen'
/** A compiled schema rather than a git revision, so that the check works in a shallow clone or a tarball. */
const RELEASED = 'test/formats/released-schema.binpb'

/** Runs buf on proto/, which prints its own errors, and returns true if it succeeds. */
function buf(command: string, ...args: readonly string[]): boolean {
  // buf and its plugin are npm packages, which are on the PATH only within an npm script.
  const env = { ...process.env, PATH: `${resolve('node_modules/.bin')}${delimiter}${process.env['PATH']}` }
  const { status, error } = spawnSync('buf', [command, 'proto', ...args], { stdio: 'inherit', env })
  if (error !== undefined) throw error
  return status === 0
}

function isCompatible(): boolean {
  if (buf('breaking', '--against', RELEASED)) return true
  console.error(
    'proto/ must stay compatible with the last release: see "Change a stored or wire format" in docs/internals/recipes.md',
  )
  return false
}

function generate(out: string): void {
  const template = {
    version: 'v2',
    plugins: [
      {
        local: resolve('node_modules/.bin/protoc-gen-es'),
        out,
        opt: ['target=js+dts', 'import_extension=js'],
      },
    ],
  }
  if (!buf('generate', '--template', JSON.stringify(template))) throw new Error('buf generate failed')
}

function contents(dir: string): Map<string, string> {
  return new Map(
    globSync('**/*.{js,ts}', { cwd: dir }).map((file) => [file, readFileSync(join(dir, file), 'utf8')]),
  )
}

if (process.argv.includes('--check')) {
  const fresh = mkdtempSync(join(tmpdir(), 'drover-proto-'))
  try {
    generate(fresh)
    const want = contents(fresh)
    const have = contents(OUT)
    const stale = [...new Set([...want.keys(), ...have.keys()])].filter(
      (file) => want.get(file) !== have.get(file),
    )
    for (const file of stale) console.error(`${join(OUT, file)} is stale: run node tools/proto.ts`)
    process.exitCode = isCompatible() && stale.length === 0 ? 0 : 1
  } finally {
    rmSync(fresh, { recursive: true, force: true })
  }
} else if (process.argv.includes('--release'))
  process.exitCode = isCompatible() && buf('build', '--exclude-source-info', '--output', RELEASED) ? 0 : 1
else generate(OUT)
