/** Supplies the table of known chains to a master and to `drover doctor`. */
import { KNOWN_CHAINS, type KnownChain } from '#ethereum/chain/fork/known-chains.ts'

/** Returns the table, with the entries that a test has made for its devnet (test/support/known-chain.ts). */
export function readKnownChains(): readonly KnownChain[] {
  return [...KNOWN_CHAINS, ...(JSON.parse(process.env['DROVER_TEST_KNOWN_CHAINS'] || '[]') as KnownChain[])]
}
