/** The contracts, deposits and transactions of the OP Stack devnet. L1 fees change with every block. */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { concat, toHex, toRlp } from 'viem'
import { isAtLeast, type OpFork } from '#ethereum/chain/op-stack/forks.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { Alloc, Hex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'

const DEPOSITOR: Hex = '0xdeaddeaddeaddeaddeaddeaddeaddeaddead0001'
const ORACLE: Hex = '0x420000000000000000000000000000000000000f'
const L1_BLOCK: Hex = '0x4200000000000000000000000000000000000015'
const MESSAGE_PASSER: Hex = '0x4200000000000000000000000000000000000016'
const PROBE: Hex = '0x00000000000000000000000000000000000c0de0'
/** A public chain whose genesis is built into op-geth. It supplies the real contracts from Fjord onwards. */
const DONOR = 'unichain-sepolia'

export const opUser = new Wallet('op user')

const number = (value: number | bigint, size: number): Hex => toHex(value, { size })
const byte = (value: number): string => number(value, 1).slice(2)
const implementationOf = (proxy: Hex): string => `${'c0d3'.repeat(9)}${proxy.slice(-4)}`

export function opAlloc(geth: string): Alloc {
  const dumped = execFileSync(geth, ['--op-network', DONOR, 'dumpgenesis'], {
    maxBuffer: 2 ** 26,
    stdio: 'pipe',
  })
  const { alloc } = JSON.parse(dumped.toString()) as { alloc: Alloc }
  const real = [ORACLE.slice(2), implementationOf(ORACLE), implementationOf(L1_BLOCK)]
  return {
    ...Object.fromEntries(real.map((address) => [`0x${address}`, alloc[address] ?? {}])),
    ...standInAlloc(),
  }
}

/** Returns the accounts that `deposits` and `userTransactions` need. None of them comes from a public chain. */
export function standInAlloc(): Alloc {
  const file = readFileSync(new URL('../geth/system-contracts.json', import.meta.url), 'utf8')
  const system = Object.entries(JSON.parse(file) as Record<string, { code: string }>)
  const contract = (code: string) => ({ balance: '0x0', nonce: '0x1', code })
  return {
    ...Object.fromEntries(system.map(([address, { code }]) => [address, contract(code)])),
    ...fund(opUser),
    [L1_BLOCK]: contract(l1BlockCode()),
    // Stores NUMBER, GASPRICE and the caller's balance, and logs.
    [MESSAGE_PASSER]: contract('0x436000553a600155333160025560006000a0'),
    // Calls the address in the first calldata word with as many zero bytes as the second word specifies, then
    // stores the success flag and the remaining gas.
    [PROBE]: contract('0x6000600060203560006000356301300000fa6000555a600155'),
  }
}

/**
 * Returns L1Block code that stores the depositor's data in each fork's layout, and passes other calls to the
 * real contract.
 */
function l1BlockCode(): Hex {
  const store = (slot: number, at: number, shift = 0): string =>
    `60${byte(at)}3560${byte(shift)}1c60${byte(slot)}55`
  const skipIf = (condition: string, code: string): string =>
    `${condition}60${byte(code.length / 2 + 3)}580157${code}5b`
  const delegate = `3660006000376020600036600073${implementationOf(L1_BLOCK)}5af460206000f3`
  const packed = `${store(3, 4, 128)}${store(1, 36)}${store(7, 68)}${store(8, 164, 160)}00`
  return `0x${skipIf(`3373${DEPOSITOR.slice(2)}14`, delegate)}${skipIf('3661010414', packed)}${store(1, 68)}${store(5, 196)}${store(6, 228)}`
}

interface Deposit {
  readonly from?: Hex
  readonly to?: Hex
  readonly mint?: bigint
  readonly value?: bigint
  readonly gas?: number
  readonly isSystem?: boolean
  readonly data?: Hex
}

/**
 * Returns the deposits of a block. The first block of a fork still has the L1 attributes of the previous
 * fork.
 */
export function deposits({ fork, parentFork }: Record<'fork' | 'parentFork', OpFork>, prng: Prng): Hex[] {
  const first = {
    from: DEPOSITOR,
    to: L1_BLOCK,
    data: attributes(parentFork, prng),
    isSystem: fork === 'bedrock',
  }
  const others: readonly Deposit[] = [
    { to: MESSAGE_PASSER, mint: 10n ** 18n, value: 5n },
    { from: PROBE, to: opUser.address, mint: 9n, value: 9n }, // its sender has code
    { data: '0x60016000f3', mint: 3n, value: 1n },
    { data: '0x60006000fd', mint: 4n }, // reverts
    { data: '0xfe', mint: 5n },
    { to: MESSAGE_PASSER, mint: 6n, gas: 22_000 }, // runs out of gas
    { to: MESSAGE_PASSER, mint: 7n, value: 10n ** 30n }, // these three fail before execution
    { mint: 8n, gas: 30_000 },
    { from: toHex(prng.bytes(20)), value: 1n },
    { to: opUser.address, data: toHex(prng.bytes(900)), gas: prng.pick([40_000, 90_000]) }, // the floor of EIP-7623
  ]
  return [first, ...others.filter(() => prng.chance(0.3))].map((deposit: Deposit) => {
    const from = deposit.from ?? number(0xde0 + prng.between(0, 3), 20)
    return encodeDeposit(toHex(prng.bytes(32)), { ...deposit, from })
  })
}

/** Returns a deposit as a raw transaction. By default it is from the account that sends the L1 attributes. */
export function encodeDeposit(sourceHash: Hex, deposit: Deposit): Hex {
  const { from = DEPOSITOR, to = '0x', mint = 0n, value = 0n, gas = 900_000, data = '0x' } = deposit
  const numbers = [mint, value, gas, deposit.isSystem ? 1 : 0].map(rlpNumber)
  return concat(['0x7e', toRlp([sourceHash, from, to, ...numbers, data])])
}

/** Returns a number in the form that `toRlp` takes. */
export function rlpNumber(value: number | bigint): Hex {
  return value > 0 ? toHex(value) : '0x'
}

function attributes(fork: OpFork, prng: Prng): Hex {
  const upTo = (max: number, size: number): Hex => number(prng.between(1, max), size)
  if (!isAtLeast(fork, 'ecotone'))
    return concat([
      '0x015d8eb9',
      ...[9, 9, 2e9, 9, 9, 9, 2_100, prng.pick([90, 2e6])].map((max) => upTo(max, 32)),
    ])
  const common = [
    upTo(9_000, 4),
    upTo(1e6, 4),
    ...[8, 8, 8].map((size) => upTo(9, size)),
    ...[2e9, 1e6, 9, 9].map((max) => upTo(max, 32)),
  ]
  if (!isAtLeast(fork, 'isthmus')) return concat(['0x440a5e20', ...common])
  const operator = prng.chance(0.3) ? [number(0, 12)] : [upTo(9e6, 4), upTo(1e9, 8)]
  return concat(
    fork === 'isthmus'
      ? ['0x098999be', ...common, ...operator]
      : ['0x3db6be2b', ...common, ...operator, upTo(900, 2)],
  )
}

/** P256VERIFY, and inputs of zeros just beyond the limits of Granite and Jovian, or within them. */
const PROBES = [
  [0x100, 160],
  [8, 192],
  [8, 82_176],
  [8, 112_704],
  [12, 289_120],
  [14, 279_072],
  [15, 157_056],
] as const

export async function userTransactions(prng: Prng): Promise<Hex[]> {
  // Runs of one byte, repeated sequences and noise exercise the compressed-size estimate.
  const parts = [
    prng.bytes(prng.between(1, 70)),
    prng.bytes(prng.between(1, 12)),
    new Uint8Array(prng.between(1, 700)),
  ]
  const data = toHex(
    concat(
      Array.from({ length: prng.between(1, 40) }, () =>
        prng.chance(0.4) ? prng.bytes(prng.between(0, 90)) : prng.pick(parts),
      ),
    ),
  )
  const probe = concat((prng.chance(0.6) ? prng.pick(PROBES) : PROBES[0]).map((one) => number(one, 32)))
  return [
    await opUser.sign({ type: prng.pick(['legacy', 'eip1559']), to: MESSAGE_PASSER, data }),
    ...(prng.chance(0.25) ? [await opUser.sign({ to: PROBE, data: probe, gas: 22_000_000n })] : []),
  ]
}
