/** The OP stack's rule set for each fork from Bedrock to Karst, following op-geth 1.101702.3 and op-revm 20. */
import { type Difference, compareField } from '#ethereum/chain/block/difference.ts'
import { nextBaseFee } from '#ethereum/chain/block/fees.ts'
import { inDialect } from '#ethereum/chain/dialect.ts'
import { ETHEREUM } from '#ethereum/chain/ethereum/rule-set.ts'
import type { BlockState, RuleSet, TransactionOptions } from '#ethereum/chain/fork/rule-set.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { type PrecompileRule, RULE_SET } from '#ethereum/revm/evm-values.ts'
import { bigintFrom, fromHex, toHex } from '#base/lib/bytes.ts'
import { create2Deployer } from './create2-deployer.ts'
import { DEPOSIT, decodeDeposit } from './deposit.ts'
import { isAtLeast, type OpFork } from './forks.ts'
import { feeFields, surcharges } from './l1-fee.ts'

const L1_BLOCK = fromHex('0x4200000000000000000000000000000000000015')
const MESSAGE_PASSER = fromHex('0x4200000000000000000000000000000000000016')
const BASE_FEE_VAULT = fromHex('0x4200000000000000000000000000000000000019')

export interface OpParameters {
  /** The EIP-1559 parameters. From Holocene on, headers carry their own. */
  readonly elasticity: bigint
  readonly denominator: bigint
  readonly canyonTime: number | undefined
}

export function opRuleSet(fork: OpFork, parameters: OpParameters): RuleSet {
  return {
    ...ETHEREUM,
    extraDataDifference: (extraData) => extraDifference(extraData, fork),
    // The gas limit is set on L1 and may change by any amount between blocks.
    headerDifference: ({ extraData }) => extraDifference(extraData, fork),
    nextBaseFee: (parent) =>
      baseFeeAfter(parent, (isAtLeast(fork, 'holocene') && marketOf(parent.extraData)) || parameters),
    ...(isAtLeast(fork, 'isthmus') && { withdrawalsAccount: MESSAGE_PASSER }),
    evmRules: {
      ruleSet: RULE_SET.opStack,
      baseFeeRecipient: BASE_FEE_VAULT,
      precompiles: precompilesAt(fork),
    },
    transactionTypes: [0, 1, 2, 4, DEPOSIT.type],
    transactionOptions: (_header, state) => transactionOptionsOf(fork, state),
    before: ({ timestamp }) => (timestamp === parameters.canyonTime ? [create2Deployer()] : []),
    requests: 'empty',
    receiptFields(first, dialect) {
      const fieldsOf = first[0] === DEPOSIT.type ? feeFields(fork, DEPOSIT.decode(first).data) : undefined
      return (raw) => {
        if (raw[0] !== DEPOSIT.type) return fieldsOf?.(raw)

        // A deposit's receipt has the fee fields only if the node treats deposits as ordinary transactions,
        // as op-reth does.
        if (!inDialect(dialect, 'ordinaryDeposits') || !fieldsOf) return undefined
        return { ...fieldsOf(raw), l1Fee: 0n }
      }
    },
    tips: { by: 'capacity', min: 1_000_000n },
    forwarded: ['eth_config', 'eth_simulateV1'],
  }
}

/**
 * Returns a function that gives the options for executing each transaction of one block.
 *
 * An ordinary transaction pays the L1 and operator fees. Their prices are read once, at the first such
 * transaction, because the deposits before it set them. A deposit mints ether instead, and runs with its
 * sender's current nonce. Before Regolith it counts as using its whole gas limit, or no gas if it is a system
 * deposit. From Regolith on its receipt records the nonce, and from Canyon on also the receipt version 1.
 */
function transactionOptionsOf(
  fork: OpFork,
  state: BlockState,
): (transaction: Transaction) => TransactionOptions {
  let surchargeOf: ReturnType<typeof surcharges> | undefined
  return ({ type, raw }) => {
    if (type !== DEPOSIT.type) {
      surchargeOf ??= surcharges(fork, (key) => state.slot(L1_BLOCK, key))
      return { payment: surchargeOf(raw) }
    }

    const { mint, isSystemTx, message } = decodeDeposit(raw)
    const payment = { kind: 'deposit', mint, isInvalid: isSystemTx && isAtLeast(fork, 'regolith') } as const
    const nonce = state.nonce(message.from)
    if (!isAtLeast(fork, 'regolith')) return { payment, nonce, gasUsed: isSystemTx ? 0n : message.gasLimit }
    return { payment, nonce, receiptExtra: isAtLeast(fork, 'canyon') ? [nonce, 1n] : [nonce] }
  }
}

interface FeeMarket {
  readonly denominator: bigint
  readonly elasticity: bigint
  readonly baseFeeMin?: bigint
}

/**
 * Length of `extraData` in bytes, by the version in its first byte. Version 0 (Holocene) has 1 + 4 + 4 for
 * the version, the denominator and the elasticity. Version 1 (Jovian) appends 8 for the minimum base fee.
 */
const EXTRA_BYTES = [9, 17]

/** Decodes the fee parameters in a header's `extraData`, or returns undefined if they are absent or invalid. */
function marketOf(extraData: Uint8Array): FeeMarket | undefined {
  if (extraData.length !== EXTRA_BYTES[extraData[0] ?? 0]) return undefined

  const denominator = bigintFrom(extraData.subarray(1, 5))
  const elasticity = bigintFrom(extraData.subarray(5, 9))
  if (denominator === 0n || elasticity === 0n) return undefined
  return { denominator, elasticity, baseFeeMin: bigintFrom(extraData.subarray(9)) }
}

/** Returns a mismatch unless `extraData` is empty before Holocene, or holds fee parameters in the fork's version from then on. */
function extraDifference(extraData: Uint8Array, fork: OpFork): Difference | undefined {
  if (!isAtLeast(fork, 'holocene')) return compareField('extraData', '0x', toHex(extraData))
  const version = isAtLeast(fork, 'jovian') ? 1 : 0
  if (extraData[0] === version && marketOf(extraData) !== undefined) return undefined
  return compareField('extraData', `EIP-1559 parameters in version ${version}`, toHex(extraData))
}

/**
 * Computes the base fee of the child of `parent`. From Jovian on, `blobGasUsed` holds the block's data
 * availability footprint, which is the size of its transactions on L1, expressed as gas. It replaces the gas
 * used if it is larger.
 */
function baseFeeAfter(parent: Header, { baseFeeMin = 0n, ...market }: FeeMarket): bigint {
  const { gasUsed, blobGasUsed = 0n } = parent
  const fee = nextBaseFee({ ...parent, gasUsed: gasUsed > blobGasUsed ? gasUsed : blobGasUsed }, market)
  return fee > baseFeeMin ? fee : baseFeeMin
}

/**
 * Maximum input length in bytes, by precompile address: the BN254 pairing, and the two BLS12-381 MSMs and
 * pairing.
 */
const INPUT_BYTES_MAX: readonly (readonly [OpFork, Readonly<Record<number, number>>])[] = [
  ['karst', { 8: 57_600, 12: 288_960, 14: 278_784, 15: 156_672 }],
  ['jovian', { 8: 81_984, 12: 288_960, 14: 278_784, 15: 156_672 }],
  ['isthmus', { 8: 112_687, 12: 513_760, 14: 488_448, 15: 235_008 }],
  ['granite', { 8: 112_687 }],
]

/** Returns how a fork's precompiles differ from Ethereum's: P256VERIFY at 0x100 from Fjord on, and the limits on input lengths. */
function precompilesAt(fork: OpFork): PrecompileRule[] {
  if (!isAtLeast(fork, 'fjord')) return []
  const limits = Object.entries(INPUT_BYTES_MAX.find(([first]) => isAtLeast(fork, first))?.[1] ?? {})
  return [
    { number: 0x100, version: isAtLeast(fork, 'karst') ? 'osaka' : 'rip7212' },
    ...limits.map(([number, inputBytesMax]) => ({
      number: Number(number),
      version: 'fork' as const,
      inputBytesMax,
    })),
  ]
}
