/** The committed binaries that are built from `crates/`. `name` is the argument of `crates/build.sh`. */
export const BINARIES = [
  { name: 'wasm', folder: 'crates/evm', file: 'drover_evm.wasm', target: 'wasm32-unknown-unknown' },
  { name: 'native', folder: 'crates/native', file: 'linux-x64.node', target: 'x86_64-unknown-linux-gnu' },
] as const

export type Binary = (typeof BINARIES)[number]
