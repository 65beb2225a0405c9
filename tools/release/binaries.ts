/** The committed binaries in `crates/` and `vendor/`. `npm run build -- NAME` builds one. */
const TARGET = 'x86_64-unknown-linux-gnu'

export const RUST_BINARIES = [
  { name: 'wasm', folder: 'crates/evm', file: 'drover_evm.wasm', target: 'wasm32-unknown-unknown' },
  { name: 'native', folder: 'crates/native', file: 'linux-x64.node', target: TARGET },
] as const

export const BINARIES = [
  ...RUST_BINARIES,
  { name: 'lmdb', folder: 'vendor/lmdb/prebuilds/linux-x64', file: 'node.napi.node', target: TARGET },
  {
    name: 'lmdb-arm64',
    folder: 'vendor/lmdb/prebuilds/linux-arm64',
    file: 'node.napi.node',
    target: 'aarch64-unknown-linux-gnu',
  },
] as const

export type Binary = (typeof BINARIES)[number]

/** Returns the script that builds a binary, given its name. The path is relative to the repository root. */
export function buildScriptOf({ name }: Binary): string {
  return name.startsWith('lmdb') ? 'vendor/lmdb/build.sh' : 'crates/build.sh'
}
