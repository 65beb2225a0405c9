/** The typed envelope of transactions and receipts (EIP-2718): type ‖ payload, or a bare list for type 0. */
import { Fault } from '#base/lib/fault.ts'

/** Returns whether an encoded transaction or receipt is a bare RLP list, as one of type 0 is. */
export function isUntyped(bytes: Uint8Array): boolean {
  return (bytes[0] ?? 0) >= 0xc0
}

/** Returns the type of an encoded transaction or receipt, without validating it. */
export function envelopeType(bytes: Uint8Array): number {
  return isUntyped(bytes) ? 0 : (bytes[0] ?? 0)
}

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
