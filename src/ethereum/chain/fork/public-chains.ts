/** The block times of well-known public chains. On these, the clock shows whether a head is current. */
import { isEthereumConfig } from './fork-schedule.ts'
import { presetOf } from './presets.ts'

const SLOT_MS = 12_000

/**
 * Block times by chain ID. Ethereum's networks are not listed: they are recognised by their genesis hash,
 * because devnets often reuse their IDs.
 */
const BLOCK_TIMES_MS: Readonly<Record<string, number>> = {
  10: 2_000, // OP Mainnet
  56: 450, // BNB Smart Chain
  97: 450, // BNB Smart Chain Testnet
  100: 5_000, // Gnosis
  137: 2_000, // Polygon PoS
  8453: 200, // Base
  80002: 2_000, // Polygon Amoy
  84532: 200, // Base Sepolia
  11155420: 2_000, // OP Sepolia
}

/** Returns the block time of a public chain, or undefined for any other chain. */
export function publicBlockTimeMs(chain: {
  readonly chainId: bigint | number | string
  readonly genesisHash: string
}): number | undefined {
  const preset = presetOf(chain.genesisHash)
  return preset && isEthereumConfig(preset) ? SLOT_MS : BLOCK_TIMES_MS[String(chain.chainId)]
}

/** The chain IDs of geth, reth and Besu in dev mode, and of anvil and Hardhat, which may mine on demand. */
export const DEV_CHAIN_IDS: readonly bigint[] = [1_337n, 31_337n]
