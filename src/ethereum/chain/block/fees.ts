/**
 * Fees computed from a header: the blob base fee (EIP-4844, 7691, 7892, 7918) and the next base fee
 * (EIP-1559).
 */
import { Fault } from '#base/lib/fault.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { isActive, type BlobParameters, type Rules } from '#ethereum/chain/fork/rules.ts'
import { GAS_PER_BLOB } from './verify-block.ts'

const MIN_BLOB_BASE_FEE = 1n
/** The execution gas whose price is the reserve price of one blob (EIP-7918). */
const BLOB_BASE_COST = 8_192n
const INITIAL_BASE_FEE = 1_000_000_000n

/**
 * e^177 is the largest power of e below 2^256, so no fee can be higher. The limit also bounds the number of
 * terms in the Taylor series.
 */
const EXPONENT_MAX = 177n

/**
 * Approximates factor · e^(numerator / denominator), as `fake_exponential` of EIP-4844 does.
 *
 * @throws Fault chain/malformed if the result would not fit in 256 bits
 */
export function fakeExponential(factor: bigint, numerator: bigint, denominator: bigint): bigint {
  if (numerator / denominator > EXPONENT_MAX)
    throw new Fault(
      'chain/malformed',
      `excess blob gas ${numerator} is out of range (update fraction ${denominator})`,
    )

  let sum = 0n
  let term = factor * denominator
  for (let i = 1n; term > 0n; i++) {
    sum += term
    term = (term * numerator) / (denominator * i)
  }
  return sum / denominator
}

/**
 * Computes the blob base fee, in wei per blob gas, of a block with this excess blob gas (EIP-4844).
 *
 * @throws Fault chain/malformed if the fee would not fit in 256 bits
 */
export function blobBaseFee(excessBlobGas: bigint, { baseFeeUpdateFraction }: BlobParameters): bigint {
  return fakeExponential(MIN_BLOB_BASE_FEE, excessBlobGas, baseFeeUpdateFraction)
}

/**
 * Computes the excess blob gas of the child of `parent` (EIP-4844, EIP-7918). `rules` and `blob` are the
 * child's.
 */
export function nextExcessBlobGas(parent: Header, rules: Rules, blob: BlobParameters): bigint {
  if (blob.max === 0) return 0n

  const excess = parent.excessBlobGas ?? 0n
  const used = parent.blobGasUsed ?? 0n
  const target = BigInt(blob.target) * GAS_PER_BLOB
  if (excess + used < target) return 0n

  // From Osaka on, the excess does not fall while the price of a blob is below its reserve price (EIP-7918).
  const isBelowReserve =
    isActive(rules, 'osaka') &&
    BLOB_BASE_COST * (parent.baseFeePerGas ?? 0n) > GAS_PER_BLOB * blobBaseFee(excess, blob)
  if (isBelowReserve) return excess + (used * BigInt(blob.max - blob.target)) / BigInt(blob.max)

  return excess + used - target
}

/**
 * Computes the base fee, in wei per gas, of the child of `parent` (EIP-1559). The parameters default to
 * Ethereum's.
 */
export function nextBaseFee(
  parent: Pick<Header, 'baseFeePerGas' | 'gasLimit' | 'gasUsed'>,
  { elasticity = 2n, denominator = 8n } = {},
): bigint {
  const baseFee = parent.baseFeePerGas
  if (baseFee === undefined) return INITIAL_BASE_FEE

  const target = parent.gasLimit / elasticity
  if (parent.gasUsed === target) return baseFee

  if (parent.gasUsed > target) {
    const delta = (baseFee * (parent.gasUsed - target)) / target / denominator
    return baseFee + (delta > 1n ? delta : 1n)
  }

  const next = baseFee - (baseFee * (target - parent.gasUsed)) / target / denominator
  return next > 0n ? next : 0n
}
