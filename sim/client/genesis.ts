/**
 * Genesis of the simulated chain: all forks up to Cancun active from block 0, a few funded accounts, and one
 * small storage contract.
 */
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'

export const CHAIN_ID = 1_337n
/** Initial balance of each sending account. */
export const FUNDS_WEI = 10n ** 24n
/** The addresses of the private keys 1 to 6. */
const SENDER_ADDRESSES = [
  '0x7e5f4552091a69125d5dfcb7b8c2659029395bdf', '0x2b5ad5c4795c026514f8317c7a215e218dccd6cf', '0x6813eb9362372eef6200f3b1dbc3f819671cba69',
  '0x1eff47bc3a10a45d4b230b5d10e37751fe6aa718', '0xe1ab8145f7e55dc933d51a18c793f901a3a0b276', '0xe57bfe9f44b819898f47bf37e5af72a0783e1141',
] // biome-ignore format: one table
export const SENDERS = SENDER_ADDRESSES.length
export const GENESIS_TIMESTAMP = 100
/**
 * Code of the test contract. It takes a slot number and a value, stores the value in that slot, and logs it
 * with the slot number as the topic.
 */
export const CONTRACT_CODE = code(
  '32 CALLDATALOAD 0 CALLDATALOAD SSTORE 32 CALLDATALOAD 0 MSTORE 0 CALLDATALOAD 32 0 LOG1 STOP',
)

export const contractAddress = address(0x0c0de)
/** The account that users call. It has no code, and its address does not look like a precompile's. */
export const CALLEE = `0x${'ca11'.repeat(10)}` as const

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
  return fromHex(SENDER_ADDRESSES[i] as string)
}
export function privateKeyOf(account: Uint8Array): bigint {
  return BigInt(SENDER_ADDRESSES.indexOf(toHex(account)) + 1)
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
      baseFeePerGas: '0x7', // the lowest to which it can fall, so it stays there
      difficulty: '0x0',
      timestamp: `0x${GENESIS_TIMESTAMP.toString(16)}`,
      alloc: {
        ...Object.fromEntries(funded),
        [toHex(contractAddress)]: { balance: '0x0', code: toHex(CONTRACT_CODE) },
      },
    }),
  )
}
