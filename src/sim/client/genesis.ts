/**
 * Genesis of the simulated chain: all forks up to Cancun active from block 0, a few funded accounts, and one
 * small storage contract.
 */
import type { Genesis } from '#chain/fork/genesis.ts'
import { parseGenesis } from '#chain/fork/genesis-file.ts'
import { code } from '#evm/testing/bytecode.ts'
import { fromHex, toHex } from '#lib/bytes.ts'

export const CHAIN_ID = 1_337n
/** Initial balance of each sending account. */
export const FUNDS_WEI = 10n ** 24n
export const SENDERS = 6
/**
 * Code of the test contract. It takes a slot number and a value, stores the value in that slot, and logs it
 * with the slot number as the topic.
 */
export const CONTRACT_CODE = code(
  '32 CALLDATALOAD 0 CALLDATALOAD SSTORE 32 CALLDATALOAD 0 MSTORE 0 CALLDATALOAD 32 0 LOG1 STOP',
)

export const contractAddress = address(0x0c0de)

const FORKS = [
  'homesteadBlock', 'eip150Block', 'eip155Block', 'eip158Block', 'byzantiumBlock', 'constantinopleBlock', 'petersburgBlock', 'istanbulBlock',
  'berlinBlock', 'londonBlock', 'terminalTotalDifficulty', 'shanghaiTime', 'cancunTime',
] // biome-ignore format: one table

/** The chain config, in the format that geth returns from admin_nodeInfo. */
export const CONFIG = {
  chainId: Number(CHAIN_ID),
  ...Object.fromEntries(FORKS.map((key) => [key, 0])),
}

export function address(n: number): Uint8Array {
  return fromHex(`0x10${n.toString(16).padStart(38, '0')}`)
}
export function sender(i: number): Uint8Array {
  return address(0x5000 + i)
}

export function createGenesis(): Genesis {
  const funded = Array.from({ length: SENDERS }, (_, i) => [
    toHex(sender(i)),
    { balance: `0x${FUNDS_WEI.toString(16)}` },
  ])
  return parseGenesis(
    JSON.stringify({
      config: CONFIG,
      gasLimit: '0x1c9c380',
      difficulty: '0x0',
      timestamp: '0x64',
      alloc: {
        ...Object.fromEntries(funded),
        [toHex(contractAddress)]: { balance: '0x0', code: toHex(CONTRACT_CODE) },
      },
    }),
  )
}
