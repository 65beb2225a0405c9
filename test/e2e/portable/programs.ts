/**
 * Random straight-line programs that aim at the known differences between chains. Each returns, or reverts with,
 * everything that it has observed.
 */
import { toFunctionSelector } from 'viem'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { word } from '#test/bench/workload/calls.ts'
import { addressOf, below, token } from '#test/bench/workload/world.ts'
import type { Alloc } from '#test/e2e/geth/devnet.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'

export const USER = new Wallet('portable calls')

/** Avalanche's genesis has ordinary code at this address, while its client runs native code. */
const AVALANCHE_GENESIS_CONTRACT = '0x0100000000000000000000000000000000000000'

/** BNB Smart Chain refuses this ordinary address as a sender and as a recipient. */
export const REFUSED_ADDRESS: Hex = '0x489a8756c18c0b8b24ec2a2b9ff3d4d447f79bec'

/** A B20 token of Base and a CAS20 token of BNB Smart Chain. Those nodes run native code for their marker, 0xEF. */
const NATIVE_TOKENS: readonly Hex[] = [
  '0xb20000000000000000000091c3a75e0b64d2f817',
  '0xca5200000000000000000091c3a75e0b64d2f817',
]

/** Addresses that are special on some chain. */
export const SPECIAL: readonly Hex[] = [
  ...lowAddresses(0, 1), // the placeholders of token lists
  ...lowAddresses(0xdead, 1),
  `0x${'ee'.repeat(20)}`,
  ...lowAddresses(1, 18), // Ethereum's precompiles, and the next address
  ...lowAddresses(0x64, 17), // BNB Smart Chain and Arbitrum
  ...lowAddresses(0xc8, 2), // Arbitrum's NodeInterface
  ...lowAddresses(0xfd, 4), // Celo, and P256VERIFY
  ...lowAddresses(0x1000, 2), // system contracts of BNB Smart Chain and Polygon
  ...lowAddresses(0x1010, 1), // Polygon's native token
  ...lowAddresses(0xa4b05, 1), // ArbOS
  '0xa4b05fffffffffffffffffffffffffffffffffff',
  AVALANCHE_GENESIS_CONTRACT,
  '0x0100000000000000000000000000000000000001',
  '0x0200000000000000000000000000000000000005',
  '0x20c0000000000000000000000000000000000000', // a native token
  ...NATIVE_TOKENS,
  '0xb20000000000000000000091c3a75e0b64d2f818', // two such addresses without a token
  '0xca5200000000000000000091c3a75e0b64d2f818',
  '0xb20f000000000000000000000000000000000000', // their factories and registries
  '0xca5f000000000000000000000000000000000000',
  '0x8453000000000000000000000000000000000002',
  '0x7020000000000000000000000000000000000002',
  '0x813000000000000000000000000000000000aa01', // Base's nonce manager
  REFUSED_ADDRESS,
]

/** Functions that some of those addresses have. */
export const SELECTORS: readonly Hex[] = [
  'arbBlockNumber()',
  'nitroGenesisBlock()',
  'getBlockchainID()',
  'totalSupply()',
  'decimals()',
].map((signature) => toFunctionSelector(signature))

const CONTEXT = [
  ...['NUMBER', 'TIMESTAMP', 'COINBASE', 'PREVRANDAO', 'GASLIMIT', 'CHAINID', 'BASEFEE', 'BLOBBASEFEE'],
  ...['GASPRICE', 'ORIGIN', 'CALLER', 'GAS', 'SELFBALANCE'],
]
/** Appends the top of the stack to the memory, which is a program's output. */
const KEEP = 'MSIZE MSTORE'

export const PROGRAMS = Array.from({ length: 600 }, (_, i) => ({
  to: addressOf(`program ${i}`),
  source: drawProgram(i),
}))

/** Returns the genesis accounts of the programs. */
export function programAlloc(): Alloc {
  const storage = { [`0x${word(1)}`]: `0x${word(7)}` }
  return {
    ...Object.fromEntries(
      PROGRAMS.map(({ to, source }) => [
        to,
        { balance: '0x5', nonce: '0x1', code: assemble(source), storage },
      ]),
    ),
    ...Object.fromEntries(
      SPECIAL.map((to) => [delegating(to), { balance: '0x0', nonce: '0x1', code: `0xef0100${to.slice(2)}` }]),
    ),
    ...Object.fromEntries(NATIVE_TOKENS.map((to) => [to, { balance: '0x0', code: '0xef' }])),
    [AVALANCHE_GENESIS_CONTRACT]: { balance: '0x0', code: assemble('42 0 MSTORE 32 0 RETURN') },
  }
}

function drawProgram(index: number): string {
  const prng = createPrng(`program ${index}`)
  const { pick, chance } = prng
  const upTo = (count: number): number => below(prng, count)
  const account = (): string =>
    pick(chance(2 / 3) ? SPECIAL : [USER.address, token(0), token(1), addressOf('nobody'), 'COINBASE'])
  // On Avalanche, keys that differ only in bit 248 share a slot.
  const key = (): string => `${upTo(2)} 248 SHL ${upTo(2)} OR`
  const call = (): string => {
    const input = `${pick([0, 4, 4, 128, 192])} ${pick([512, 516])}`
    const opcode = pick(['CALL', 'STATICCALL', 'DELEGATECALL'])
    const value = opcode === 'CALL' ? pick([0, 0, 0, 1]) : ''
    const gas = pick(['GAS', 'GAS', 3_000, 9_000, 50_000])
    return `${pick(SELECTORS)} 224 SHL 512 MSTORE 64 MSIZE ${input} ${value} ${account()} ${gas} ${opcode}`
  }
  const steps = [
    () => pick(CONTEXT),
    () => `${upTo(300)} NUMBER SUB BLOCKHASH`,
    () => `${account()} ${pick(['BALANCE', 'EXTCODESIZE', 'EXTCODEHASH'])}`,
    () => `${upTo(1e9)} ${upTo(300)} ${pick(['CLZ', 'EXP', 'SAR', 'SDIV', 'BLOBHASH', 'TLOAD'])}`,
    () => `${upTo(3)} ${key()} SSTORE ${key()} SLOAD`,
    () => `${upTo(4)} SLOAD`,
    // Creates a contract of 32, 24,576 or 30,000 bytes.
    () => `0x61${pick(['0020', '6000', '7530'])}6000f3 0 MSTORE 6 26 0 CREATE`,
    // Calls another program with little gas, so that it may halt anywhere.
    () =>
      `64 MSIZE 0 0 0 ${addressOf(`program ${upTo(600)}`)} ${pick([50, 500, 2_000, 2_700, 5_000, 25_000])} CALL`,
    () => `64 MSIZE 0 0 0 ${delegating(pick(SPECIAL))} ${pick(['GAS', 3_000])} CALL`,
    ...[call, call, call, call],
  ]
  const observations = Array.from({ length: prng.between(1, 3) }, () => pick(steps)())
  if (chance(1 / 3)) observations.push('GAS')
  return `${observations.join(` ${KEEP} `)} ${KEEP} MSIZE 0 ${chance(1 / 8) ? 'REVERT' : 'RETURN'}`
}

/** Returns the address of an account that delegates to this one (EIP-7702). */
function delegating(to: Hex): Hex {
  return addressOf(`delegating to ${to}`)
}

function lowAddresses(first: number, count: number): Hex[] {
  return Array.from({ length: count }, (_, i): Hex => `0x${(first + i).toString(16).padStart(40, '0')}`)
}
