/** The typed envelope of transactions and receipts (EIP-2718): type ‖ payload, or a bare list for type 0. */
import { Fault } from '#lib/fault.ts'

/**
 * Splits an encoded transaction or receipt into its type and its RLP payload.
 *
 * @throws Fault chain/malformed if the first byte is neither a type nor an RLP list prefix
 */
export function splitEnvelope(bytes: Uint8Array, what: string): { type: number; payload: Uint8Array } {
  const first = bytes[0]
  if (first !== undefined && first >= 0xc0) return { type: 0, payload: bytes }
  if (first === undefined || first > 0x7f || first === 0)
    throw new Fault(
      'chain/malformed',
      `${what} must start with a type byte or an RLP list prefix, got ${first ?? 'nothing'}`,
    )
  return { type: first, payload: bytes.subarray(1) }
}
