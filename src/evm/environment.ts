/** Builds the EVM's block environment from a header and the chain rules. */
import { blobBaseFee } from '#chain/block/fees.ts'
import type { Header } from '#chain/header/header.ts'
import { type Fork, isActive, type Rules } from '#chain/fork/rules.ts'
import { type EvmEnvironment, SPEC, type Spec } from '#wasm/evm-values.ts'

const SPEC_OF: Record<Fork, Spec> = {
  frontier: SPEC.frontier,
  homestead: SPEC.homestead,
  dao: SPEC.homestead,
  tangerine: SPEC.tangerine,
  spuriousDragon: SPEC.spuriousDragon,
  byzantium: SPEC.byzantium,
  // revm has no Constantinople spec, because EIP-1283 was live only on testnets, for a few weeks. Petersburg
  // is Constantinople without it.
  constantinople: SPEC.petersburg,
  petersburg: SPEC.petersburg,
  istanbul: SPEC.istanbul,
  muirGlacier: SPEC.istanbul,
  berlin: SPEC.berlin,
  london: SPEC.london,
  arrowGlacier: SPEC.london,
  grayGlacier: SPEC.london,
  merge: SPEC.merge,
  shanghai: SPEC.shanghai,
  cancun: SPEC.cancun,
  prague: SPEC.prague,
  osaka: SPEC.osaka,
  amsterdam: SPEC.amsterdam,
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
  const { blob, set } = rules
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
    // A call may run an older block under rules with blobs, in which case its header has no blob price.
    blob:
      blob && (header.excessBlobGas !== undefined || checks === 'call')
        ? {
            excessGas: header.excessBlobGas ?? 0n,
            gasPrice: header.excessBlobGas === undefined ? 0n : blobBaseFee(header.excessBlobGas, blob),
            fraction: blob.baseFeeUpdateFraction,
            blobsPerTransactionMax: isActive(rules, 'osaka')
              ? Math.min(BLOBS_PER_TRANSACTION_MAX, blob.max)
              : blob.max || Number.MAX_SAFE_INTEGER, // calls may have blobs even on a chain without them
          }
        : undefined,
  }
}
