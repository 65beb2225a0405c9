/** Runs rustfmt and clippy on the crates, with the toolchain that `crates/rust-toolchain.toml` pins. */
import { spawnSync } from 'node:child_process'
import type { Outcome } from './outcome.ts'

const WASM_TARGET = 'wasm32-unknown-unknown'

/** The features and flags of the two builds differ, and so does the code that each compiles. */
const BUILDS = [['--workspace'], ['--package', 'drover-evm', '--target', WASM_TARGET]]

/** The files that are older than the check. Remove one when you rewrite it. */
const NOT_LINTED = ['native/src/crypto/bn254.rs']

/** A line of cargo's JSON output. */
interface CargoEvent {
  readonly message?: {
    readonly rendered: string
    readonly spans: readonly { readonly file_name: string }[]
  }
}

/** Checks the format of every Rust file. */
export function runRustfmt(): Outcome {
  const { failure, output } = cargo('fmt', '--check')
  process.stdout.write(output)
  return failure ?? { verdict: 'ok', reason: 'every file is formatted' }
}

/** Fails on any warning of clippy or the compiler, apart from those in `NOT_LINTED`. */
export function runClippy(): Outcome {
  // Add the target, because a toolchain that was installed beforehand may lack it.
  spawnSync('rustup', ['target', 'add', WASM_TARGET], { cwd: 'crates', env: pinnedEnv(), stdio: 'inherit' })

  for (const build of BUILDS) {
    const { failure, output } = cargo('clippy', '--locked', '--quiet', '--message-format=json', ...build)
    const warnings = (output.match(/.+/g) ?? [])
      .flatMap((line) => (JSON.parse(line) as CargoEvent).message ?? [])
      .filter(({ spans }) => spans.some(({ file_name }) => !NOT_LINTED.includes(file_name)))
    for (const { rendered } of warnings) console.log(rendered)

    if (failure !== undefined) return failure
    if (warnings.length > 0) return { verdict: 'FAILED', reason: 'see the warnings above' }
  }
  return { verdict: 'ok', reason: 'no warning' }
}

/** Runs cargo. `failure` is undefined if it succeeds. */
function cargo(...args: readonly string[]): { failure: Outcome | undefined; output: string } {
  // As in build.sh, the addon may use one unstable function.
  const { status, error, stdout } = spawnSync('cargo', args, {
    cwd: 'crates',
    env: { ...pinnedEnv(), RUSTC_BOOTSTRAP: 'drover_native' },
    stdio: ['ignore', 'pipe', 'inherit'],
    encoding: 'utf8',
    maxBuffer: Infinity,
  })

  const reason = error === undefined ? 'see its output above' : `install rustup (${error.message})`
  return { failure: status === 0 ? undefined : { verdict: 'FAILED', reason }, output: stdout ?? '' }
}

/** Returns the environment without an override of the pinned toolchain. */
function pinnedEnv(): NodeJS.ProcessEnv {
  const { RUSTUP_TOOLCHAIN: _, ...inherited } = process.env
  return inherited
}
