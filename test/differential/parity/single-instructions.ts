/** Calls that trace each opcode on its own. */
import { ALL_TYPES, type Call } from './compare.ts'

const OUTER = `0x${'c0'.repeat(20)}`
const INNER = `0x${'c1'.repeat(20)}`

/** Runs each opcode with each of these numbers of operands and this much gas, in an ordinary and in a static call. */
export function singleInstructions({ gas = 0xffff, depths = [0, 3, 7] } = {}): Call[] {
  const target = `73${INNER.slice(2)}61${gas.toString(16).padStart(4, '0')}`
  const caller = `0x5f5f5f5f5f${target}f15f5f5f5f${target}fa`
  return Array.from({ length: 256 }, (_, opcode) => opcode.toString(16).padStart(2, '0')).flatMap((opcode) =>
    depths.map((depth): Call => {
      const overrides = { [OUTER]: { code: caller }, [INNER]: { code: `0x${'6001'.repeat(depth)}${opcode}` } }
      return ['trace_call', { to: OUTER }, ALL_TYPES, 'latest', overrides]
    }),
  )
}
