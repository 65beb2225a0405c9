/**
 * Finalizes a block after its transactions: credits withdrawals or proof-of-work rewards, then runs the rule
 * set's closing steps, which are system calls or replacements of contract code on chains such as Polygon.
 */
import type { Block } from '#ethereum/chain/block/frame.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { Evm } from '#ethereum/revm/evm.ts'
import type { Credit } from '#ethereum/revm/evm-values.ts'
import { type Failure, failureOf, applyProtocolSteps } from './system-calls.ts'

const GWEI = 1_000_000_000n
const ETHER = 10n ** 18n

/**
 * Applies withdrawals or rewards and the rule set's closing steps. A withdrawal of 0 creates no account, but it
 * touches its recipient, which deletes an empty one (EIP-161).
 */
export function creditBlock(evm: Evm, block: Block, rules: Rules): Failure | undefined {
  const credits = isActive(rules, 'merge') ? withdrawals(block) : rewardsOf(block, rules)
  const outcome = evm.credit(credits)
  if (outcome !== 'done') return failureOf('a withdrawal or reward', outcome)

  const steps = rules.set.after?.(block) ?? []
  return 'reason' in steps ? steps : applyProtocolSteps(evm, steps)
}

/** Converts the block's withdrawals from gwei to credits in wei (EIP-4895). */
function withdrawals({ withdrawals: list = [] }: Block): Credit[] {
  return list.map(({ address, amount }) => ({ address, wei: amount * GWEI }))
}

/**
 * Computes the proof-of-work rewards in wei: the miner's first, then each ommer's (Yellow Paper §11.3,
 * EIP-649, EIP-1234). The miner gets the block reward, plus 1/32 of it for each ommer. An ommer gets the
 * block reward, less 1/8 of it for each block by which it is older.
 */
export function rewardsOf({ header, ommers }: Pick<Block, 'header' | 'ommers'>, rules: Rules): Credit[] {
  if (rules.set.sealing !== 'work') return []

  const reward = blockReward(rules)
  return [
    { address: header.beneficiary, wei: reward + (reward / 32n) * BigInt(ommers.length) },
    ...ommers.map((ommer) => ({
      address: ommer.beneficiary,
      wei: (reward * BigInt(8 - (header.number - ommer.number))) / 8n,
    })),
  ]
}

function blockReward(rules: Rules): bigint {
  if (isActive(rules, 'constantinople')) return 2n * ETHER
  if (isActive(rules, 'byzantium')) return 3n * ETHER
  return 5n * ETHER
}
