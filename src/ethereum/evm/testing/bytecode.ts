/** Bytecode for tests. */
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import { bigintTo, concatBytes, fromHex } from '#base/lib/bytes.ts'

/** Assembles bytecode, in which each number has the shortest PUSH. */
export function code(text: string): Uint8Array {
  return fromHex(assemble(text.replace(/\b0x0+(?=[\da-fA-F])/g, '0x')))
}

/** Assembles code that runs `body`, and returns the one item that it leaves on the stack. */
export function returning(body: string): Uint8Array {
  return code(`${body} 0 MSTORE 32 0 RETURN`)
}

/** Returns init code that deploys `runtime`. */
export function deploying(runtime: Uint8Array): Uint8Array {
  // PUSH2 length, DUP1, PUSH1 offset of the runtime, 0, CODECOPY, 0, RETURN: 12 bytes before it.
  const length = bigintTo(BigInt(runtime.length), 2)
  const head = concatBytes(Uint8Array.of(0x61), length, code('DUP1 12 0 CODECOPY 0 RETURN'))
  return concatBytes(head, runtime)
}
