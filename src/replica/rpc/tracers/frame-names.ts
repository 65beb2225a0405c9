/** Names of the opcodes that open a call frame. */
import { FRAME_OPCODE } from '#ethereum/revm/run-watcher.ts'

const NAMES: Readonly<Record<number, string>> = {
  [FRAME_OPCODE.create]: 'CREATE',
  [FRAME_OPCODE.call]: 'CALL',
  [FRAME_OPCODE.callCode]: 'CALLCODE',
  [FRAME_OPCODE.delegateCall]: 'DELEGATECALL',
  [FRAME_OPCODE.create2]: 'CREATE2',
  [FRAME_OPCODE.staticCall]: 'STATICCALL',
  [FRAME_OPCODE.selfDestruct]: 'SELFDESTRUCT',
}

/** Returns the `type` of a frame in Parity's trace format. */
export function parityTypeOf(opcode: number): 'create' | 'suicide' | 'call' {
  if (opcode === FRAME_OPCODE.create || opcode === FRAME_OPCODE.create2) return 'create'
  return opcode === FRAME_OPCODE.selfDestruct ? 'suicide' : 'call'
}

/** Returns the mnemonic of an opcode that opens a frame, or an empty string for any other. */
export function nameOf(opcode: number): string {
  return NAMES[opcode] ?? ''
}
