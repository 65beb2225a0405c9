/** The committed binaries in `crates/` and `vendor/`. `npm run build:NAME` builds one. */
const TARGET = 'x86_64-unknown-linux-gnu'

export const RUST_BINARIES = [
  { name: 'wasm', folder: 'crates/evm', file: 'drover_evm.wasm', target: 'wasm32-unknown-unknown' },
  { name: 'native', folder: 'crates/native', file: 'linux-x64.node', target: TARGET },
] as const

export const BINARIES = [
  ...RUST_BINARIES,
  { name: 'lmdb', folder: 'vendor/lmdb', file: 'prebuilds/linux-x64/node.napi.node', target: TARGET },
] as const

export type Binary = (typeof BINARIES)[number]
