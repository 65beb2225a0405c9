/** Derives the expected Parity vmTrace from geth's struct logs with stack and memory. */
export interface StructLog {
  readonly pc: number
  readonly op: string
  readonly gas: number
  readonly gasCost: number
  readonly depth: number
  readonly stack: readonly string[]
  readonly memory?: readonly string[]
  readonly error?: string
  /** Not from geth: the gas left after a SELFDESTRUCT, whose `gasCost` is only part of its price. */
  readonly gasLeft?: number | undefined
}

export interface VmTrace {
  readonly code: string
  readonly ops: readonly Operation[]
}

interface Operation {
  readonly pc: number
  readonly op: string
  readonly sub: VmTrace | null
  readonly ex: { readonly used: number } | null
}

const CALLS = /^(CALL|CALLCODE|DELEGATECALL|STATICCALL|CREATE2?)$/
const ENDS = /^(STOP|RETURN|REVERT|SELFDESTRUCT)$/
const PUSHES_NOTHING = /^(POP|[MST]STORE8?|JUMP(I|DEST)?|LOG\d|\w+COPY)$/
/** Which operands are the offset and the length of the memory that an instruction writes. */
const WRITES: Readonly<Record<string, readonly [offset: number, length: number]>> = {
  CALLDATACOPY: [0, 2],
  CODECOPY: [0, 2],
  RETURNDATACOPY: [0, 2],
  MCOPY: [0, 2],
  EXTCODECOPY: [1, 3],
  CALL: [5, 6],
  CALLCODE: [5, 6],
  DELEGATECALL: [4, 5],
  STATICCALL: [4, 5],
}
const WORD_BYTES: Readonly<Record<string, number>> = { MLOAD: 32, MSTORE: 32, MSTORE8: 1 }

/**
 * Builds the expected vmTrace of one frame. Struct logs contain no code, so the code is taken from `got` and
 * checked against the values that the frame pushed.
 *
 * @param logs the steps from the frame's first one on. The frame's steps are removed from the array.
 */
export function expectedVmTrace(logs: StructLog[], got: VmTrace | null | undefined, depth = 1): object {
  const ops: object[] = []
  let code = got?.code ?? ''
  while (logs[0]?.depth === depth) {
    const step = logs.shift() as StructLog
    const { pc, op, gasCost: cost } = step
    const hasSub = CALLS.test(op) && (logs[0]?.depth ?? 0) >= depth
    const sub = hasSub ? expectedVmTrace(logs, got?.ops[ops.length]?.sub, depth + 1) : null
    const next = logs[0]?.depth === depth ? logs[0] : undefined
    if (next !== undefined && !fitsCode(step, next, code)) code = `a code with ${op} at ${pc}`
    ops.push({ pc, op, cost, sub, ex: next === undefined ? lastEffect(step) : effect(step, next) })
  }
  return { code: ops.length === 0 ? '0x' : code, ops }
}

function fitsCode({ op, pc }: StructLog, next: StructLog, code: string): boolean {
  const digits = 2 * Number(/^PUSH(\d+)$/.exec(op)?.[1] ?? 0)
  const pushed = code.slice(4 + 2 * pc, 4 + 2 * pc + digits).padEnd(digits, '0')
  return digits === 0 || (code.startsWith('0x') && BigInt(`0x${pushed}`) === BigInt(next.stack.at(-1) ?? -1))
}

function lastEffect({ op, gas, gasCost, gasLeft, error }: StructLog): object | null {
  return ENDS.test(op) && error === undefined
    ? { used: gasLeft ?? gas - gasCost, push: [], mem: null, store: null }
    : null
}

function effect({ op, stack }: StructLog, next: StructLog): object {
  const operands = stack.toReversed()
  const pushed = PUSHES_NOTHING.test(op) ? 0 : 1 + Number(/^(?:DUP|SWAP)(\d+)$/.exec(op)?.[1] ?? 0)
  const [off = 0, length = 0] = WRITES[op]?.map((at) => Number(operands[at])) ?? [
    Number(operands[0]),
    WORD_BYTES[op],
  ]
  const memory = (): string => (next.memory ?? []).map((word) => word.slice(2)).join('')
  return {
    used: next.gas,
    push: next.stack.slice(next.stack.length - pushed),
    mem: length === 0 ? null : { off, data: `0x${memory().slice(2 * off, 2 * (off + length))}` },
    store: op === 'SSTORE' ? { key: operands[0], val: operands[1] } : null,
  }
}
