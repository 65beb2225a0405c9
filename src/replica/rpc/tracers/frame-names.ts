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

export function nameOf(opcode: number): string {
  return NAMES[opcode] ?? ''
}
