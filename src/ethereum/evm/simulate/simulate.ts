/**
 * Implements `eth_simulateV1` (execution-apis): runs blocks of calls on top of a base block, each with its
 * own overrides. The blocks match geth's exactly, including their hashes.
 */
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import type { MissingOutcome } from '#ethereum/evm/pre-check.ts'
import type { Pace } from '#base/lib/pace.ts'
import { type BlockOfCalls, completeChain, type NumberedBlock } from './complete-chain.ts'
import type { SimulationOptions } from './block-calls.ts'
import { checkDifficulties } from './draft-header.ts'
import type { SimulationFailure } from './failure.ts'
import { type SimulatedBlock, simulateBlock, type CachedEmptyBlock } from './simulated-block.ts'
import { type SimulationBase, SimulatedChain } from './simulated-chain.ts'
import type { EmptyBlockCache } from './empty-block-cache.ts'

export interface Simulation extends SimulationOptions {
  readonly blocks: readonly BlockOfCalls[]
}

export interface SimulationContext {
  readonly base: SimulationBase
  readonly config: ChainConfig
  /**
   * Maximum number of blocks, including the empty ones that are inserted where the request skips block
   * numbers.
   */
  readonly blocksMax: number
  /** Maximum gas of all calls together. */
  readonly gasMax: bigint
  /** Called with the bytes of each call's return data and logs. It may throw to abort the simulation. */
  readonly chargeOutput: (bytes: number) => void
  /** Called periodically during execution. It may throw to abort the simulation. */
  readonly pace: Pace
  /**
   * A cache of the header and system calls of a first block without overrides, which are the same for all
   * simulations on one base block. The simulations of a thread share it, and it does not affect results.
   */
  readonly emptyBlockCache?: EmptyBlockCache
}

type Outcome = readonly SimulatedBlock[] | SimulationFailure | MissingOutcome

/**
 * Runs a simulation on top of the base block without storing anything.
 *
 * @returns the simulated blocks, a failure of the entire request, or the keys of missing state
 * @throws Fault wasm/trap, and anything that the base state, `chargeOutput` or `pace` throws
 */
export function simulate(simulation: Simulation, context: SimulationContext): Outcome {
  const { base, config, blocksMax, pace, emptyBlockCache } = context
  const blocks = completeChain(simulation.blocks, base.header, blocksMax)
  if ('kind' in blocks) return blocks
  const invalid = checkDifficulties(blocks, base.header, config)
  if (invalid !== undefined) return invalid

  const cached = blocks[0] && emptyBlockCache?.find(blocks[0], base, { config, simulation, pace })
  const outcome = simulateAll(blocks, { simulation, cached }, context)

  // The cached system calls are valid only if no call touches an account that they read, so those accounts
  // are reported as missing. That may be the only reason for missing state, so try again without the cache.
  const needsRetry = cached !== undefined && 'kind' in outcome && outcome.kind === 'missing'
  return needsRetry ? simulateAll(blocks, { simulation, cached: undefined }, context) : outcome
}

function simulateAll(
  blocks: readonly NumberedBlock[],
  {
    simulation,
    cached,
  }: { readonly simulation: SimulationOptions; readonly cached: CachedEmptyBlock | undefined },
  { base, config, gasMax, chargeOutput, pace }: SimulationContext,
): Outcome {
  const chain = new SimulatedChain(base, pace, cached?.changes)
  const run = { chain, config, simulation, budget: { gas: gasMax, chargeOutput }, pace }

  const out: SimulatedBlock[] = []
  for (const block of blocks) {
    pace()
    const simulated = simulateBlock(block, run, out.length === 0 ? cached : undefined)
    if ('kind' in simulated) return simulated
    out.push(simulated)
  }
  return out
}
