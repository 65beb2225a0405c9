/**
 * Installs the committed WebAssembly module (revm) in this test process. Import it once, for its side effect.
 */
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'

installPrebuiltWasm()
