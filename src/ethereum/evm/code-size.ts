/** Size limits of contract code and init code in bytes (EIP-170, EIP-3860; EIP-7954 from Amsterdam on). */
import { SPEC } from '#ethereum/revm/evm-values.ts'

export const codeBytesMax = (spec: number): number => (spec >= SPEC.amsterdam ? 65_536 : 24_576)
export const initCodeBytesMax = (spec: number): number => 2 * codeBytesMax(spec)
