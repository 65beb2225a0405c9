/** The crates that are compiled into the committed binaries, as cargo tells them, with their licences. */
import { execFileSync } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { ROOT } from './bundle.ts'

export const BINARIES = [
  { folder: 'crates', file: 'drover_evm.wasm', target: 'wasm32-unknown-unknown' },
  { folder: 'crates/native', file: 'linux-x64.node', target: 'x86_64-unknown-linux-gnu' },
] as const
const OUTPUT_BYTES_MAX = 64 * 1024 * 1024

/** A package of `cargo metadata`. */
export interface Crate {
  readonly name: string
  readonly version: string
  /** An SPDX expression. */
  readonly license: string | null
  readonly authors: readonly string[]
  /** null for our own. */
  readonly source: string | null
  readonly manifest_path: string
}

/** Without macros and build scripts, whose code is not in a binary. Needs cargo. */
export function linkedCrates(): Crate[] {
  const crates = new Map<string, Crate>()
  for (const { folder, target } of BINARIES) {
    const cargo = (...words: readonly string[]): string =>
      execFileSync('cargo', [...words, '--locked', '--quiet'], {
        cwd: join(ROOT, folder),
        encoding: 'utf8',
        maxBuffer: OUTPUT_BYTES_MAX,
      })
    const linked = new Set(
      cargo('tree', '--edges=normal,no-proc-macro', '--prefix=none', `--target=${target}`).split('\n'),
    )
    const { packages } = JSON.parse(
      cargo('metadata', '--format-version=1', `--filter-platform=${target}`),
    ) as { packages: Crate[] }
    for (const crate of packages) {
      const line = `${crate.name} v${crate.version}`
      if (crate.source !== null && linked.has(line)) crates.set(line, crate)
    }
  }
  return [...crates.values()].sort((a, b) => a.name.localeCompare(b.name, 'en'))
}

/** The list of the crates, and then each distinct text that they carry, also for the C code inside them. */
export function licenceTexts(crates: readonly Crate[]): string {
  const carried = crates.flatMap(({ name, manifest_path }) =>
    globSync('**/{LICENSE,LICENCE,COPYING,NOTICE}*', { cwd: dirname(manifest_path), withFileTypes: true })
      .filter((file) => file.isFile())
      .map((file) => ({ name, text: readFileSync(join(file.parentPath, file.name), 'utf8').trim() })),
  )
  const list = crates.map(
    ({ name, version, license, authors }) => `${name} ${version} (${license}) ${authors.join(', ')}`,
  )
  const texts = [...Map.groupBy(carried, ({ text }) => text)].map(
    ([text, all]) => `===== ${[...new Set(all.map(({ name }) => name))].join(', ')}\n\n${text}\n`,
  )
  const head = "The binaries in crates/ contain Rust's standard library (MIT OR Apache-2.0) and these crates."
  return [head, '', ...list, '', ...texts].join('\n')
}
