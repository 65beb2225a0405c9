/** Ethereum's rule set. Other chains reuse it and override what differs. */
import { type Difference, compareField } from '#ethereum/chain/block/difference.ts'
import { nextBaseFee } from '#ethereum/chain/block/fees.ts'
import type { RuleSet } from '#ethereum/chain/fork/rule-set.ts'
import type { Header } from '#ethereum/chain/header/header.ts'

const EXTRA_BYTES_MAX = 32
const GAS_LIMIT_MIN = 5_000n
const GAS_LIMIT_DIVISOR = 1_024n
/** The factor by which the gas limit grows at the first block of London (EIP-1559). */
const ELASTICITY = 2n

export const ETHEREUM: RuleSet = {
  absentFields: [],
  headerDifference: (header, parent) => extraDifference(header) ?? gasLimitDifference(header, parent),
  nextBaseFee,
  sealing: 'work',
  feeRecipient: ({ beneficiary }) => beneficiary,
  randomness: ({ mixHash }) => mixHash,
  transactionTypes: [0, 1, 2, 3, 4],
  requests: 'collected',
  tips: { by: 'percentile', min: 0n },
  forwarded: [],
}

/**
 * The rule set for blocks of a Clique chain before its Merge. Drover cannot execute them, so `after`, the
 * hook that runs after a block's transactions, fails every block by returning a reason.
 */
export const CLIQUE: RuleSet = {
  ...ETHEREUM,
  after: () => ({
    reason: 'this release does not support blocks before the Merge of a chain with config.clique',
  }),
}

/**
 * The rule set for blocks before Shanghai on a chain whose config does not name the Merge block. It accepts
 * only mined blocks, because one without difficulty shows that the Merge has happened.
 */
export const BEFORE_UNKNOWN_MERGE: RuleSet = {
  ...ETHEREUM,
  after: ({ header }) =>
    header.difficulty === 0n
      ? { reason: 'the Merge has happened: set config.mergeNetsplitBlock to the first block after it' }
      : [],
}

function extraDifference({ extraData: { length } }: Header): Difference | undefined {
  if (length <= EXTRA_BYTES_MAX) return undefined
  return compareField('extraData', `at most ${EXTRA_BYTES_MAX} bytes`, `${length} bytes`)
}

/** Checks that the gas limit is above the minimum and close enough to the parent's. Returns undefined if it is. */
export function gasLimitDifference(
  { gasLimit, baseFeePerGas }: Header,
  parent: Header,
): Difference | undefined {
  const isFirstLondonBlock = baseFeePerGas !== undefined && parent.baseFeePerGas === undefined
  const before = isFirstLondonBlock ? parent.gasLimit * ELASTICITY : parent.gasLimit
  const step = before / GAS_LIMIT_DIVISOR
  const apart = gasLimit > before ? gasLimit - before : before - gasLimit
  if (gasLimit >= GAS_LIMIT_MIN && apart < step) return undefined

  return compareField(
    'gasLimit',
    `at least ${GAS_LIMIT_MIN} and less than ${step} away from ${before}`,
    gasLimit,
  )
}
