/** Adds a test's devnet to the table of known chains, for all processes that the test starts afterwards. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { forksIn } from '#ethereum/chain/fork/fork-keys.ts'
import { KNOWN_CHAINS, type KnownChain } from '#ethereum/chain/fork/known-chains.ts'
import { result } from './json-rpc.ts'

const VARIABLE = 'DROVER_TEST_KNOWN_CHAINS'

/** Returns an entry that this release ships, by default the chain's first. */
export function shippedEntry(name: string, client?: string): KnownChain {
  const entry = KNOWN_CHAINS.find((one) => one.name === name && one.client === (client ?? one.client))
  return entry ?? assert.fail(`no entry is named ${name}`)
}

/**
 * Lists the chain of a running node, in place of any earlier entry with its genesis.
 *
 * @param entry by default the entry is for geth, and has every fork of the genesis file
 */
export async function listDevnet(
  { http, genesisFile }: { readonly http: string; readonly genesisFile: string },
  entry: Partial<KnownChain> = {},
): Promise<void> {
  const { config } = JSON.parse(readFileSync(genesisFile, 'utf8'))
  const { hash } = (await result(http, 'eth_getBlockByNumber', ['0x0', false])) as { hash: string }

  const listed: KnownChain = {
    name: 'the devnet',
    client: 'geth',
    forks: forksIn(config).map(({ key }) => key),
    otherForks: [],
    refusedAccounts: [],
    hasAllForksInConfig: true,
    ...entry,
    chainId: String(config.chainId),
    genesisHash: hash,
  }
  const earlier = JSON.parse(process.env[VARIABLE] ?? '[]') as KnownChain[]
  process.env[VARIABLE] = JSON.stringify([...earlier.filter((one) => one.genesisHash !== hash), listed])
}
