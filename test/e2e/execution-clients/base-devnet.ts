/** A devnet of Base's node (BASE_RETH). All forks up to Denim are active from the genesis, and Everest may follow. */
import assert from 'node:assert/strict'
import { concat, keccak256, pad } from 'viem'
import { encodeDeposit, opUser } from '#test/e2e/chains/op-traffic.ts'
import { type Alloc, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import type { Json } from '#test/e2e/geth/node.ts'
import { BASE_RETH } from '#test/support/prerequisites.ts'
import { GENESIS_TIME, RollupDevnet, rollupGenesis } from './rollup-devnet.ts'

export const BLOCK_MS = 200

/** The contract in which each block's second deposit stores the milliseconds of its time. */
const BASE_TIME = '0x4200000000000000000000000000000000000030'
const SET_MILLISECONDS = '0x86bdf394'
/** The domain of that deposit's source hash. */
const BASE_TIME_DOMAIN = 3
/** EIP-1967. Unless this slot is set, the node installs its own contract. */
const IMPLEMENTATION_SLOT = '0x360894a13ba1a3210667c828492db98dca3e2076cc3735a920a3ca505d382bbc'

const word = (value: number): Hex => pad(toHex(value))

/** @param everestBlock the first block of Everest, a multiple of 5. Without it, that fork is not scheduled. */
export function startBase(
  stack: AsyncDisposableStack,
  alloc: Alloc,
  everestBlock?: number,
): Promise<RollupDevnet> {
  return RollupDevnet.start(stack, {
    binary: BASE_RETH ?? assert.fail('BASE_RETH is not set'),
    genesis: genesisOf(alloc, everestBlock),
    timeOf,
    transactionsOf: (number, { l1Attributes, deposits, txs }) => [
      l1Attributes,
      timeDeposit(number),
      ...deposits,
      ...txs,
    ],
  })
}

function genesisOf(alloc: Alloc, everestBlock: number | undefined): Json {
  const everest = everestBlock === undefined ? {} : { everest: timeOf(everestBlock) }
  const base = { azul: 0, beryl: 0, cobalt: 0, denim: 0, ...everest }
  // Stores its argument in slot 0.
  const baseTime = { balance: '0x0', code: '0x600435600055', storage: { [IMPLEMENTATION_SLOT]: word(1) } }
  const config = { base, blockTime: 2, activationAdminAddress: opUser.address }
  return rollupGenesis(config, { [BASE_TIME]: baseTime, ...alloc })
}

function timeOf(number: number): number {
  return GENESIS_TIME + Math.floor((number * BLOCK_MS) / 1_000)
}

function timeDeposit(number: number): Hex {
  const sourceHash = keccak256(concat([word(BASE_TIME_DOMAIN), keccak256(word(number))]))
  const data = concat([SET_MILLISECONDS, word((number * BLOCK_MS) % 1_000)])
  return encodeDeposit(sourceHash, { to: BASE_TIME, gas: 1_000_000, data })
}
