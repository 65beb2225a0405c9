/**
 * Computes the fees that an OP stack transaction pays on top of gas (specification: "L1-Cost fees" and
 * "Operator fee"). The first deposit of each block writes the L1 prices to the L1Block contract. Execution
 * reads the prices from that contract, whereas the fields of receipts are computed from the deposit's data.
 * The formulas depend on the OP stack fork, such as Bedrock, Ecotone or Jovian.
 */
import type { RpcFields } from '#ethereum/chain/transaction/system-type.ts'
import type { Payment } from '#ethereum/revm/evm-values.ts'
import { bigintFrom } from '#base/lib/bytes.ts'
import { estimatedSize } from './compressed-size.ts'
import { isAtLeast, type OpFork } from './forks.ts'

/**
 * L1 prices in wei per gas, and scalars in millionths. The first Ecotone block still uses the Bedrock form.
 */
type Prices = { readonly baseFee: bigint; readonly scalar: bigint } & (
  | { readonly overhead: bigint }
  | { readonly blobBaseFee: bigint; readonly blobScalar: bigint }
)

const MILLION = 1_000_000n
const BYTE_GAS = 16n
const WORD_MAX = 2n ** 256n - 1n
/** Storage slots of the L1Block contract. */
const SLOT = { baseFee: 1n, scalars: 3n, overhead: 5n, scalar: 6n, blobBaseFee: 7n, operator: 8n }
/** Length of the first deposit's data, from the second block of each fork on. */
const ATTRIBUTES_BYTES = { bedrock: 260, jovian: 178 }

/**
 * Returns a function that computes the L1 and operator fees of an encoded transaction in one block.
 *
 * @param slot reads the L1Block contract. It is called only for slots that op-geth reads too, because a
 * witness contains no others.
 */
export function surcharges(fork: OpFork, slot: (key: bigint) => bigint): (raw: Uint8Array) => Payment {
  const prices = storedPrices(fork, slot)
  const operator = isAtLeast(fork, 'isthmus') ? slot(SLOT.operator) : 0n
  const operatorPerMillionGas =
    BigInt.asUintN(32, operator >> 64n) * (isAtLeast(fork, 'jovian') ? 100n * MILLION : 1n)
  const operatorConstant = BigInt.asUintN(64, operator)

  return (raw) => {
    const { l1Fee } = l1Cost(raw, prices, fork)
    return {
      kind: 'surcharge',
      l1Fee: l1Fee < WORD_MAX ? l1Fee : WORD_MAX,
      operatorPerMillionGas,
      operatorConstant,
    }
  }
}

/** Reads the L1 prices from the L1Block contract. */
function storedPrices(fork: OpFork, slot: (key: bigint) => bigint): Prices {
  const baseFee = slot(SLOT.baseFee)
  if (isAtLeast(fork, 'ecotone')) {
    const scalars = BigInt.asUintN(64, slot(SLOT.scalars) >> 64n)
    const blobBaseFee = slot(SLOT.blobBaseFee)
    // Fall back to the Bedrock prices if the Ecotone ones are zero. op-geth takes zeros to mean the first
    // block of Ecotone, in any fork. From Karst on there is no fallback, because only op-reth implements
    // Karst, and it has none.
    if (scalars !== 0n || blobBaseFee !== 0n || isAtLeast(fork, 'karst'))
      return { baseFee, scalar: scalars >> 32n, blobBaseFee, blobScalar: BigInt.asUintN(32, scalars) }
  }

  return { baseFee, scalar: slot(SLOT.scalar), overhead: slot(SLOT.overhead) }
}

/** Computes the L1 gas and the L1 fee of an encoded transaction, by the formula that belongs to the form of `prices`. */
function l1Cost(raw: Uint8Array, prices: Prices, fork: OpFork): { l1GasUsed: bigint; l1Fee: bigint } {
  if ('overhead' in prices) {
    // Before Regolith, 68 bytes were added for a signature that the bytes already contain.
    const gas = calldataGas(raw) + prices.overhead + (isAtLeast(fork, 'regolith') ? 0n : 68n * BYTE_GAS)
    return { l1GasUsed: gas, l1Fee: (gas * prices.baseFee * prices.scalar) / MILLION }
  }

  // From Ecotone on, the fee is a size times a price. The scalars make the price that of a million bytes, and
  // `size` is in millionths of a byte.
  const perMillionBytes = BYTE_GAS * prices.baseFee * prices.scalar + prices.blobBaseFee * prices.blobScalar
  const size = isAtLeast(fork, 'fjord') ? estimatedSize(raw) : (calldataGas(raw) * MILLION) / BYTE_GAS
  return { l1GasUsed: (size * BYTE_GAS) / MILLION, l1Fee: (size * perMillionBytes) / MILLION ** 2n }
}

function calldataGas(raw: Uint8Array): bigint {
  return BigInt(raw.reduce((gas, byte) => gas + (byte === 0 ? 4 : 16), 0))
}

/**
 * Returns a function that computes the fee fields that op-geth adds to a transaction's receipt.
 *
 * @param attributes the data of the block's first deposit
 */
export function feeFields(fork: OpFork, attributes: Uint8Array): (raw: Uint8Array) => RpcFields {
  const at = (from: number, bytes: number): bigint => bigintFrom(attributes.subarray(from, from + bytes))

  // Decode the Bedrock layout, which is ABI-encoded and longer than the packed layout of Ecotone and later
  // forks.
  if (attributes.length >= ATTRIBUTES_BYTES.bedrock) {
    const prices = { baseFee: at(68, 32), overhead: at(196, 32), scalar: at(228, 32) }
    const shared = { l1GasPrice: prices.baseFee, l1FeeScalar: floatText(Number(prices.scalar) / 1e6) }
    return (raw) => ({ ...shared, ...l1Cost(raw, prices, fork) })
  }

  const prices = { scalar: at(4, 4), blobScalar: at(8, 4), baseFee: at(36, 32), blobBaseFee: at(68, 32) }
  const shared = {
    l1GasPrice: prices.baseFee,
    l1BlobBaseFee: prices.blobBaseFee,
    l1BaseFeeScalar: prices.scalar,
    l1BlobBaseFeeScalar: prices.blobScalar,
    ...(at(164, 12) !== 0n && { operatorFeeScalar: at(164, 4), operatorFeeConstant: at(168, 8) }),
  }
  const daFootprintGasScalar = footprintScalar(attributes)

  return (raw) => ({
    ...shared,
    ...l1Cost(raw, prices, fork),
    ...(isAtLeast(fork, 'jovian') && {
      daFootprintGasScalar,
      blobGasUsed: footprint(raw, daFootprintGasScalar),
    }),
  })
}

/** Returns the gas per byte of L1 data (Jovian: "DA footprint block limit"), or 0 before Jovian. */
export function footprintScalar(attributes: Uint8Array): bigint {
  return attributes.length === ATTRIBUTES_BYTES.jovian ? bigintFrom(attributes.subarray(-2)) : 0n
}

/**
 * Computes a transaction's data availability footprint (Jovian): its estimated compressed size in bytes,
 * times the gas per byte.
 */
export function footprint(raw: Uint8Array, scalar: bigint): bigint {
  return scalar === 0n ? 0n : (estimatedSize(raw) / MILLION) * scalar
}

/** Formats a number as Go's `%.10g` does. */
function floatText(value: number): string {
  const rounded = Number(value.toPrecision(10))
  if (rounded === 0 || (rounded >= 1e-4 && rounded < 1e10)) return String(rounded)
  return rounded.toExponential().replace(/(?<=e.)\d$/, '0$&')
}
