/**
 * Prepares the header, rules and EVM environment of a simulated block before its calls run, following geth's
 * makeHeaders.
 */
import { nextBaseFee, nextExcessBlobGas } from '#ethereum/chain/block/fees.ts'
import { ommersHash, withdrawalsRoot } from '#ethereum/chain/block/roots.ts'
import { type ChainConfig, isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { BLOOM_BYTES } from '#ethereum/chain/transaction/bloom.ts'
import type { EvmEnvironment } from '#ethereum/revm/evm-values.ts'
import { checkHeaderLimits } from '#ethereum/evm/block/execute-block.ts'
import type { Failure } from '#ethereum/evm/block/system-calls.ts'
import { TRANSACTION_GAS_MAX } from '#ethereum/evm/call/estimate-gas.ts'
import { overrideEnvironment } from '#ethereum/evm/call/overrides.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import type { SimulationOptions } from './block-calls.ts'
import type { NumberedBlock } from './complete-chain.ts'
import { failure, type SimulationFailure } from './failure.ts'

const ZEROS = new Uint8Array(32)
/** Placeholder for fields that are set after the block has run. */
const UNKNOWN = ZEROS

/** A simulated block before its calls run. The roots in its header are still placeholders. */
export interface Draft {
  readonly header: Header
  readonly rules: Rules
  readonly environment: EvmEnvironment
}

/** Prepares the block that follows `parent`. Returns a failure if its header exceeds what the EVM supports. */
export function draftOf(
  wanted: NumberedBlock,
  parent: Header,
  { config, simulation }: { readonly config: ChainConfig; readonly simulation: SimulationOptions },
): Draft | Failure {
  const { header, rules } = draftHeader(wanted, parent, { config, validates: simulation.validation })
  const impossible = checkHeaderLimits({ header }, rules)
  if (impossible !== undefined) return impossible

  const { blobBaseFee } = wanted.block

  // From Amsterdam on, a validated call may spend at most the transaction gas cap on execution. The rest of
  // its gas limit is for state (EIP-8037).
  const isCapped = simulation.validation && isActive(rules, 'amsterdam')
  const environment = {
    ...overrideEnvironment(
      environmentOf(header, rules, 'call'),
      blobBaseFee === undefined ? {} : { blobBaseFee },
    ),
    ...(isCapped && { executionGasMax: TRANSACTION_GAS_MAX }),
  }
  return { header, rules, environment }
}

/**
 * Builds the preliminary header and selects its rules.
 *
 * @param validates if true, the base fee is derived from the parent as in a real block; otherwise it is 0
 */
function draftHeader(
  { block, number, timestamp }: NumberedBlock,
  parent: Header,
  { config, validates }: { readonly config: ChainConfig; readonly validates: boolean },
): Pick<Draft, 'header' | 'rules'> {
  const difficulty = block.difficulty ?? (isAfterMerge(config, number, timestamp) ? 0n : parent.difficulty)
  const rules = config.simulatedRules({ number, timestamp, merged: difficulty === 0n })

  let baseFee = block.baseFee
  if (isActive(rules, 'london')) baseFee ??= validates ? nextBaseFee(parent) : 0n

  const header = headerFromFields({
    parentHash: parent.hash,
    ommersHash: ommersHash([]),
    beneficiary: block.beneficiary ?? parent.beneficiary,
    stateRoot: UNKNOWN,
    transactionsRoot: UNKNOWN,
    receiptsRoot: UNKNOWN,
    logsBloom: new Uint8Array(BLOOM_BYTES),
    difficulty,
    number,
    gasLimit: block.gasLimit ?? parent.gasLimit,
    gasUsed: 0n,
    timestamp,
    extraData: new Uint8Array(0),
    mixHash: block.prevRandao ?? ZEROS,
    nonce: new Uint8Array(8),
    ...(baseFee !== undefined && { baseFeePerGas: baseFee }),
    ...(isActive(rules, 'shanghai') && { withdrawalsRoot: withdrawalsRoot(block.withdrawals ?? []) }),
    ...(rules.blob && {
      blobGasUsed: 0n,
      excessBlobGas: nextExcessBlobGas(parent, rules, rules.blob),
      parentBeaconBlockRoot: block.beaconRoot ?? ZEROS,
    }),
    ...(isActive(rules, 'prague') && { requestsHash: UNKNOWN }),
    ...(isActive(rules, 'amsterdam') && { blockAccessListHash: UNKNOWN }),
    ...(parent.slotNumber !== undefined && { slotNumber: parent.slotNumber + 1n }),
  })
  return { header, rules }
}

/**
 * Rejects a difficulty override for a block after the Merge, or after a block without difficulty. geth checks
 * all blocks before it runs the first.
 */
export function checkDifficulties(
  blocks: readonly NumberedBlock[],
  base: Header,
  config: ChainConfig,
): SimulationFailure | undefined {
  let { difficulty } = base
  for (const { block, number, timestamp } of blocks) {
    if (block.difficulty === undefined) continue
    if (difficulty === 0n || isAfterMerge(config, number, timestamp))
      return failure('blockDifficulty', `block ${number}: difficulty override is not allowed after the merge`)
    difficulty = block.difficulty
  }
  return undefined
}

/**
 * Reports whether a block comes after the Merge. Any block from Shanghai on does, because that first
 * time-based fork followed the Merge on every chain.
 */
function isAfterMerge(config: ChainConfig, number: number, timestamp: number): boolean {
  const [shanghai] = config.schedule.times
  return (
    isActive(config.rulesAt(number, timestamp), 'merge') ||
    (shanghai !== undefined && timestamp >= shanghai.at)
  )
}
