/**
 * Checks a header against its parent and the rules (Yellow Paper §4.4.4 and the EIPs named below). The full
 * check is for a block that no node has validated, such as one that a caller submits for tracing. Seals, the
 * difficulty of proof of work, and the commitments to the block's own content are not checked.
 */
import { toHex } from '#base/lib/bytes.ts'
import { nextExcessBlobGas } from '#ethereum/chain/block/fees.ts'
import type { Header } from './header.ts'
import { ommersHash } from '#ethereum/chain/block/roots.ts'
import { type Fork, isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import { type Difference, compareField } from '#ethereum/chain/block/difference.ts'

/** Fields that exist only from a fork on. The first field of each fork shows whether a node's block has that fork. */
export const FORK_FIELDS: readonly (readonly [field: keyof Header, fork: Fork])[] = [
  ['baseFeePerGas', 'london'],
  ['withdrawalsRoot', 'shanghai'],
  ['excessBlobGas', 'cancun'],
  ['blobGasUsed', 'cancun'],
  ['parentBeaconBlockRoot', 'cancun'],
  ['requestsHash', 'prague'],
  ['blockAccessListHash', 'amsterdam'],
  ['slotNumber', 'amsterdam'],
]

/**
 * Validates a header against its parent and the chain rules.
 *
 * @returns the first field that violates a rule, with the required and the actual value, or undefined
 */
export function headerDifference(header: Header, parent: Header, rules: Rules): Difference | undefined {
  return (
    compareField('parentHash', parent.hash, header.parentHash) ??
    compareField('number', parent.number + 1, header.number) ??
    (header.timestamp > parent.timestamp
      ? undefined
      : compareField('timestamp', `above ${parent.timestamp}`, header.timestamp)) ??
    fieldDifference(header, rules) ??
    feeMarketDifference(header, parent, rules) ??
    (isActive(rules, 'merge') && rules.set.sealing === 'work' ? mergedDifference(header) : undefined)
  )
}

/**
 * Validates the fields from which fees are predicted: the gas limit, the base fee, the excess blob gas, and
 * the extra data, which holds fee parameters on some chains. Execution takes these fields as given, so only
 * this check notices if the chain computes them by other rules than Drover's.
 */
export function feeMarketDifference(header: Header, parent: Header, rules: Rules): Difference | undefined {
  const baseFee = isActive(rules, 'london') ? rules.set.nextBaseFee(parent) : undefined
  return (
    rules.set.headerDifference(header, parent) ??
    (baseFee === undefined ? undefined : compareField('baseFeePerGas', baseFee, header.baseFeePerGas)) ??
    (rules.blob &&
      compareField('excessBlobGas', nextExcessBlobGas(parent, rules, rules.blob), header.excessBlobGas))
  )
}

function fieldDifference(header: Header, rules: Rules): Difference | undefined {
  for (const [field, fork] of FORK_FIELDS) {
    const isPresent = header[field] !== undefined
    if (rules.set.absentFields.includes(field)) {
      if (isPresent) return compareField(field, 'absent on this chain', 'present')
      continue
    }

    if (isPresent === isActive(rules, fork)) continue
    return compareField(
      field,
      isPresent ? `absent before ${fork}` : `present from ${fork} on`,
      isPresent ? 'present' : 'absent',
    )
  }
  return undefined
}

/** Checks the fields that have constant values after the Merge (EIP-3675). */
function mergedDifference({ difficulty, nonce, ommersHash: ommers }: Header): Difference | undefined {
  return (
    compareField('difficulty', 0n, difficulty) ??
    compareField('nonce', toHex(new Uint8Array(8)), toHex(nonce)) ??
    compareField('ommersHash', toHex(ommersHash([])), toHex(ommers))
  )
}
