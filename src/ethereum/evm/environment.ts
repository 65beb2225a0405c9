/** Builds the EVM's block environment from a header and the chain rules. */
import { blobBaseFee } from '#ethereum/chain/block/fees.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { type Fork, isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import { type EvmEnvironment, SPEC, type Spec } from '#ethereum/revm/evm-values.ts'

/**
 * The revm spec of each fork: the spec of the same name, or else that of an earlier fork with the same EVM.
 */
const SPEC_OF: Record<Fork, Spec> = {
  ...SPEC,
  dao: SPEC.homestead,
  // revm has no Constantinople spec, because EIP-1283 was live only on testnets, for a few weeks. Petersburg
  // is Constantinople without it.
  constantinople: SPEC.petersburg,
  muirGlacier: SPEC.istanbul,
  arrowGlacier: SPEC.london,
  grayGlacier: SPEC.london,
}

/** Maximum blobs per transaction from Osaka on (EIP-7594). */
const BLOBS_PER_TRANSACTION_MAX = 6

/**
 * Builds the EVM environment of a block.
 *
 * @param checks `transaction` for full validation, or `call` for the relaxed checks of `eth_call`
 */
export function environmentOf(
  header: Header,
  rules: Rules,
  checks: EvmEnvironment['checks'],
): EvmEnvironment {
  const { set } = rules
  return {
    checks,
    spec: SPEC_OF[rules.fork],
    chainId: rules.chainId,
    number: header.number,
    timestamp: header.timestamp,
    gasLimit: header.gasLimit,
    baseFee: header.baseFeePerGas ?? 0n,
    legacyFees: header.baseFeePerGas === undefined,
    beneficiary: set.feeRecipient(header),
    chain: set.evmRules,
    difficulty: header.difficulty,
    slot: header.slotNumber,
    prevRandao: isActive(rules, 'merge') ? set.randomness(header) : undefined,
    blob: blobEnvironmentOf(header, rules, checks),
  }
}

/** Returns the fork and the chain's own rules, which together decide its precompiles. */
export function evmVersionOf({ fork, set }: Rules): Pick<EvmEnvironment, 'spec' | 'chain'> {
  return { spec: SPEC_OF[fork], chain: set.evmRules }
}

/** Returns the blob prices and limits of a block, or undefined if blobs do not apply to it. */
function blobEnvironmentOf(
  { excessBlobGas }: Header,
  rules: Rules,
  checks: EvmEnvironment['checks'],
): EvmEnvironment['blob'] {
  const { blob } = rules
  if (!blob) return undefined
  // Only a call may lack the header's field, because it may run an older block under rules with blobs.
  if (excessBlobGas === undefined && checks !== 'call') return undefined

  return {
    excessGas: excessBlobGas ?? 0n,
    gasPrice: excessBlobGas === undefined ? 0n : blobBaseFee(excessBlobGas, blob),
    fraction: blob.baseFeeUpdateFraction,
    blobsPerTransactionMax: isActive(rules, 'osaka')
      ? Math.min(BLOBS_PER_TRANSACTION_MAX, blob.max)
      : blob.max || Number.MAX_SAFE_INTEGER, // calls may have blobs even on a chain without them
  }
}
