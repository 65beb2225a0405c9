/**
 * Installs the committed WebAssembly module (revm) in this test process. Import it once, for its side effect.
 */
import { installCommittedWasm } from '#service/runtime/wasm.ts'

installCommittedWasm()
