/**
 * Assigns numbers and timestamps to simulated blocks, as geth does. By default a block follows its parent by
 * one number and 12 seconds, and gaps in the numbers are filled with empty blocks.
 */
import type { Header } from '#ethereum/chain/header/header.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'
import type { HeaderOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'
import { failure, type SimulationFailure } from './failure.ts'

/** One block of an `eth_simulateV1` request. */
export interface BlockOfCalls {
  readonly block: HeaderOverrides
  readonly state: StateOverrides
  readonly calls: readonly CallInput[]
}

export interface NumberedBlock extends BlockOfCalls {
  readonly number: number
  /** Seconds. */
  readonly timestamp: number
}

const SLOT_SECONDS = 12

/**
 * Numbers the requested blocks and fills the gaps, or fails if numbers or timestamps do not ascend.
 *
 * @param blocksMax includes the blocks that fill gaps
 */
export function completeChain(
  blocks: readonly BlockOfCalls[],
  base: Pick<Header, 'number' | 'timestamp'>,
  blocksMax: number,
): readonly NumberedBlock[] | SimulationFailure {
  const out: NumberedBlock[] = []
  let last = base
  const append = (block: BlockOfCalls, number: number, timestamp: number): void => {
    last = { number, timestamp }
    out.push({ block: block.block, state: block.state, calls: block.calls, number, timestamp })
  }

  for (const each of blocks) {
    const { number = last.number + 1 } = each.block
    if (number <= last.number)
      return failure('blockNumber', `block numbers must be in order: ${number} <= ${last.number}`)
    if (number - base.number > blocksMax) return failure('clientLimit', 'too many blocks')

    while (last.number + 1 < number) append(EMPTY, last.number + 1, last.timestamp + SLOT_SECONDS)

    const { timestamp = last.timestamp + SLOT_SECONDS } = each.block
    if (timestamp <= last.timestamp)
      return failure('blockTime', `block timestamps must be in order: ${timestamp} <= ${last.timestamp}`)
    append(each, number, timestamp)
  }
  return out
}

const EMPTY: BlockOfCalls = { block: {}, state: new Map(), calls: [] }
