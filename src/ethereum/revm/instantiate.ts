/** Creates WebAssembly instances, for whose memory V8 reserves several GiB of address space. */
import { Fault } from '#base/lib/fault.ts'

/** Returns the exports of a new instance. @throws Fault process/address-space */
export function instantiate<Exports>(module: WebAssembly.Module, imports?: WebAssembly.Imports): Exports {
  try {
    return new WebAssembly.Instance(module, imports).exports as Exports
  } catch (cause) {
    // Check the message too, because a stack overflow is also a RangeError.
    if (!(cause instanceof RangeError && cause.message.includes('memory'))) throw cause
    const message =
      'cannot reserve address space for a WebAssembly memory: raise `ulimit -v` (LimitAS= in a unit), or set NODE_OPTIONS=--disable-wasm-trap-handler and use fewer threads'
    throw new Fault('process/address-space', message, {}, { cause })
  }
}
