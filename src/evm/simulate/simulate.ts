/**
 * Implements `eth_simulateV1` (execution-apis): runs blocks of calls on top of a base block, each with its
 * own overrides. The blocks match geth's exactly, including their hashes.
 */
import type { ChainConfig } from '#chain/fork/rules.ts'
import type { Missing } from '#evm/pre-check.ts'
import type { Pace } from '#lib/pace.ts'
import { type BlockOfCalls, completeChain, type NumberedBlock } from './complete-chain.ts'
import type { Manner } from './block-calls.ts'
import type { SimulationFailure } from './failure.ts'
import { type SimulatedBlock, simulateBlock, type UsualBlock } from './simulated-block.ts'
import { type Base, SimulatedChain } from './simulated-chain.ts'
import type { UsualBlocks } from './usual-blocks.ts'

export interface Simulation extends Manner {
  readonly blocks: readonly BlockOfCalls[]
}

export interface SimulationContext {
  readonly base: Base
  readonly config: ChainConfig
  /** Maximum number of blocks, including those that fill gaps. */
  readonly blocksMax: number
  /** Maximum gas of all calls together. */
  readonly gasMax: bigint
  /** Maximum bytes of return data and logs. */
  readonly bytesMax: number
  readonly pace: Pace
  /** A cache shared by the simulations of a thread. It does not affect results. */
  readonly usualBlocks?: UsualBlocks
}

type Outcome = readonly SimulatedBlock[] | SimulationFailure | Missing

/**
 * Runs a simulation on top of the base block without storing anything.
 *
 * @returns the simulated blocks, a failure of the entire request, or the keys of missing state
 * @throws Fault wasm/trap, and anything that the base state or `pace` throws
 */
export function simulate(manner: Simulation, context: SimulationContext): Outcome {
  const { base, config, blocksMax, pace, usualBlocks } = context
  const blocks = completeChain(manner.blocks, base.header, blocksMax)
  if ('kind' in blocks) return blocks
  const usual = blocks[0] && usualBlocks?.find(blocks[0], base, { config, manner, pace })
  const outcome = simulateAll(blocks, { manner, usual }, context)
  const needsAll = usual !== undefined && 'kind' in outcome && outcome.kind === 'missing'
  return needsAll ? simulateAll(blocks, { manner, usual: undefined }, context) : outcome
}

function simulateAll(
  blocks: readonly NumberedBlock[],
  { manner, usual }: { readonly manner: Manner; readonly usual: UsualBlock | undefined },
  { base, config, gasMax, bytesMax, pace }: SimulationContext,
): Outcome {
  const chain = new SimulatedChain(base, pace, usual?.changes)
  const run = { chain, config, manner, budget: { gas: gasMax, bytes: bytesMax }, pace }
  const out: SimulatedBlock[] = []
  for (const block of blocks) {
    pace()
    const simulated = simulateBlock(block, run, out.length === 0 ? usual : undefined)
    if ('kind' in simulated) return simulated
    out.push(simulated)
  }
  return out
}
