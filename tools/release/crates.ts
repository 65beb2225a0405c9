/** Lists the third-party crates that are linked into the committed binaries, and collects their licence texts. */
import { execFileSync } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { RUST_BINARIES } from './binaries.ts'
import { ROOT } from './bundle.ts'

const OUTPUT_BYTES_MAX = 64 * 1024 * 1024

/** A package in the output of `cargo metadata`. */
export interface Crate {
  readonly name: string
  readonly version: string
  /** An SPDX expression. */
  readonly license: string | null
  readonly authors: readonly string[]
  /** The registry, or null for Drover's own crates. */
  readonly source: string | null
  readonly manifest_path: string
}

/** Lists the linked crates by name, using cargo. Omits macros and build dependencies, which are not in a binary. */
export function linkedCrates(): Crate[] {
  const crates = new Map<string, Crate>()
  for (const { folder, target } of RUST_BINARIES) {
    const cargo = (...args: readonly string[]): string =>
      execFileSync('cargo', [...args, `--manifest-path=${folder}/Cargo.toml`, '--locked', '--quiet'], {
        cwd: ROOT, // in the crate's folder, rustup would ask for the pinned compiler, although nothing is compiled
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

/** Formats the list of crates, followed by each distinct licence text, including those of bundled C code. */
export function licenceTexts(crates: readonly Crate[]): string {
  const licenceFiles = crates.flatMap(({ name, manifest_path }) =>
    globSync('**/{LICENSE,LICENCE,COPYING,COPYRIGHT,NOTICE}*', {
      cwd: dirname(manifest_path),
      withFileTypes: true,
    })
      .filter((file) => file.isFile())
      .map((file) => ({ name, text: readFileSync(join(file.parentPath, file.name), 'utf8').trim() })),
  )
  const list = crates.map(
    ({ name, version, license, authors }) => `${name} ${version} (${license}) ${authors.join(', ')}`,
  )
  const texts = [...Map.groupBy(licenceFiles, ({ text }) => text)].map(
    ([text, all]) => `===== ${[...new Set(all.map(({ name }) => name))].join(', ')}\n\n${text}\n`,
  )
  const heading =
    "The binaries in crates/evm and crates/native contain Rust's standard library (MIT OR Apache-2.0) and these crates."
  return [heading, '', ...list, '', ...texts].join('\n')
}
