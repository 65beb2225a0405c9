/**
 * The JSON of reth's `Bytecode`, as in its execution outcomes and its table dumps. From 2.9 on, it is a hex
 * string. Earlier releases write an object, which pads legacy code and abbreviates a delegation.
 */
import { concatBytes, tryFromHex } from '#base/lib/bytes.ts'

/** The prefix of a delegation's code (EIP-7702). */
const DELEGATION_PREFIX = Uint8Array.of(0xef, 0x01, 0x00)

/** Decodes the code, which the caller must check against its hash. Returns undefined for an unknown form. */
export function codeFromRethJson(json: unknown): Uint8Array | undefined {
  if (typeof json === 'string') return tryFromHex(json)
  const { LegacyAnalyzed: legacy, Eip7702: delegation } = fieldsIn(json)

  const address = bytesIn(fieldsIn(delegation)['delegated_address'])
  if (address !== undefined) return concatBytes(DELEGATION_PREFIX, address)

  const { bytecode, original_len: length } = fieldsIn(legacy)
  const padded = bytesIn(bytecode)
  const isInside = padded && typeof length === 'number' && length >= 0 && length <= padded.length
  return isInside ? padded.subarray(0, length) : undefined
}

function fieldsIn(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : {}
}

function bytesIn(value: unknown): Uint8Array | undefined {
  return typeof value === 'string' ? tryFromHex(value) : undefined
}

/** Reports whether a value of reth's `AccountStatus` means that the account's storage was wiped. */
export function isWipedStatus(status: unknown): boolean {
  return status === 'Destroyed' || status === 'DestroyedChanged' || status === 'DestroyedAgain'
}
