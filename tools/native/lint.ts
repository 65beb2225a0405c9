/** Runs rustfmt and clippy on the crates, with the toolchain that `crates/rust-toolchain.toml` pins. */
import { spawnSync } from 'node:child_process'
import type { Outcome } from './outcome.ts'

/** The features and flags of the two builds differ, and so does the code that each compiles. */
const BUILDS = [['--workspace'], ['--package', 'drover-evm', '--target', 'wasm32-unknown-unknown']]

/** Checks the format of every Rust file. */
export function runRustfmt(): Outcome {
  return cargo('fmt', '--check') ?? { verdict: 'ok', reason: 'every file is formatted' }
}

/** Fails on any warning of clippy or the compiler. */
export function runClippy(): Outcome {
  for (const build of BUILDS) {
    const failure = cargo('clippy', '--locked', '--quiet', ...build, '--', '--deny', 'warnings')
    if (failure !== undefined) return failure
  }
  return { verdict: 'ok', reason: 'no warning' }
}

/** Runs cargo, and returns undefined if it succeeds. */
function cargo(...args: readonly string[]): Outcome | undefined {
  // As in build.sh, the addon may use one unstable function.
  const { RUSTUP_TOOLCHAIN: _, ...inherited } = process.env
  const env = { ...inherited, RUSTC_BOOTSTRAP: 'drover_native' }
  const { status, error } = spawnSync('cargo', args, { cwd: 'crates', env, stdio: 'inherit' })

  if (error !== undefined) return { verdict: 'FAILED', reason: `install rustup (${error.message})` }
  return status === 0 ? undefined : { verdict: 'FAILED', reason: 'see its output above' }
}
