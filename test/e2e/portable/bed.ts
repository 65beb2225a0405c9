/**
 * The test bed of portable calls: accounts for the genesis of any chain, and calls to them. It has the contracts and
 * markets of the workload benchmark with few holders, and the random programs.
 */
import { hash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { encodeFunctionData, parseAbi } from 'viem'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { fetchArtifacts, PACKAGES } from '#test/bench/workload/artifacts.ts'
import { balanceOf, multicall, quote, swapV2 } from '#test/bench/workload/calls.ts'
import { ChainBuilder } from '#test/bench/workload/chain.ts'
import { writeGenesis } from '#test/bench/workload/genesis.ts'
import { keep } from '#test/bench/workload/keep.ts'
import { drawBalanceOf, drawCalls } from '#test/bench/workload/requests.ts'
import { addressOf, amount, below, holder, route, token, type World } from '#test/bench/workload/world.ts'
import { dumpState } from '#test/e2e/geth/compare.ts'
import { type Alloc, Devnet, genesisJson, toHex } from '#test/e2e/geth/devnet.ts'
import { WORKLOAD_BEDS } from '#test/support/prerequisites.ts'
import { programAlloc, PROGRAMS, SELECTORS, SPECIAL, USER } from './programs.ts'

/** Raise it with every change to the code that deploys the contracts. */
const RECIPE_VERSION = 1
const HOLDERS = 200
const CALLS_PER_KIND = 10
/** What a wallet adds to a transaction. The nonce is not the sender's. */
const PAID = { from: USER.address, value: '0x3', nonce: '0x9', maxFeePerGas: '0x5d21dba000', maxPriorityFeePerGas: '0x1' } as const // biome-ignore format: fields
const SPECIAL_CALLS = SPECIAL.flatMap((to) => SELECTORS.map((data) => ({ to, data })))

/** The first parameter of `eth_call`. */
export type Call = Readonly<
  Partial<
    Record<
      | 'from'
      | 'to'
      | 'data'
      | 'gas'
      | 'value'
      | 'nonce'
      | 'gasPrice'
      | 'maxFeePerGas'
      | 'maxPriorityFeePerGas',
      Hex
    >
  >
>

export interface Bed {
  /** It has no system contracts. `USER` has ether and tokens, and has approved the routers. */
  readonly alloc: Alloc
  readonly world: World
}

/** Returns the bed. The first time, it downloads the contracts from npm and deploys them on a geth. */
export async function openBed(): Promise<Bed> {
  const inputs = hash('sha256', JSON.stringify([HOLDERS, PACKAGES, USER.address]))
  const dir = join(WORKLOAD_BEDS, `portable-v${RECIPE_VERSION}-${inputs.slice(0, 8)}`)
  await keep(dir, async (result, scratch) =>
    writeFileSync(join(result, 'bed.json'), JSON.stringify(await deploy(scratch))),
  )
  const { alloc, world }: Bed = JSON.parse(readFileSync(join(dir, 'bed.json'), 'utf8'))
  return { alloc: { ...alloc, ...programAlloc() }, world }
}

/** Draws the `eth_call`s among 1,000 requests of the provider mix. */
export function mixCalls(world: World, seed = 'mix'): Call[] {
  return drawCalls(1, { prng: createPrng(seed), targets: world })
}

/** Draws other calls that applications and their libraries make, by kind. */
export function applicationCalls(world: World): Record<string, Call[]> {
  const prng = createPrng('applications')
  const times = <T>(count: number, draw: () => T): T[] => Array.from({ length: count }, draw)
  const swap = () => ({ route: route(prng), amount: amount(prng, 1, 100) })
  const balance = () => drawBalanceOf(prng, world)
  const { multicall: aggregator, v2Router } = world.contracts
  const getters = 'BlockNumber CurrentBlockTimestamp CurrentBlockCoinbase Basefee ChainId'.split(' ')
  const kinds: Record<string, () => Call> = {
    v2Quote: () => encode(v2Router, 'getAmountsOut(uint256,address[])', 10n ** 18n, route(prng).map(token)),
    simulatedSwap: () => ({ from: USER.address, ...swapV2(world, swap(), USER.address) }),
    failingSwap: () => ({ from: holder(0), ...swapV2(world, swap(), USER.address) }),
    ethBalances: () =>
      multicall(
        world,
        times(10, () => encode(aggregator, 'getEthBalance(address)', holder(below(prng, 1.25 * HOLDERS)))),
      ),
    blockAndAggregate: () =>
      encode(aggregator, 'blockAndAggregate((address,bytes)[])', [Object.values(balance())]),
    blockInfo: () =>
      multicall(
        world,
        times(4, () => encode(aggregator, `get${prng.pick(getters)}()`)),
      ),
    deployless: () => ({
      data: assemble(`0x18160ddd 0 MSTORE 32 0 4 28 ${balance().to} GAS STATICCALL 32 0 RETURN`), // totalSupply()
    }),
    lowGasLimit: () => ({ ...balance(), gas: toHex(200_000) }),
    gasLimit: () => ({ ...balance(), gas: toHex(10_000_000) }),
    quoteWithGasLimit: () => ({ ...quote(world, swap()), gas: toHex(10_000_000) }),
    zeroValue: () => ({ ...balance(), value: '0x0' }),
    zeroGasPrice: () => ({ ...balance(), gasPrice: '0x0' }),
    zeroFeeCaps: () => ({ ...balance(), maxFeePerGas: '0x0', maxPriorityFeePerGas: '0x0' }),
  }
  return Object.fromEntries(Object.entries(kinds).map(([name, draw]) => [name, times(CALLS_PER_KIND, draw)]))
}

/** Returns the calls that aim at differences between chains, by kind. */
export function adversarialCalls(world: World): Record<string, Call[]> {
  const aggregate = 'aggregate3((address,bool,bytes)[])'
  return {
    specialCallees: SPECIAL_CALLS.map(({ to, data }) =>
      encode(world.contracts.multicall, aggregate, [[to, true, data]]),
    ),
    specialSenders: SPECIAL.map((from) => ({ from, ...balanceOf(0, from) })),
    ...programCalls(),
  }
}

/** Returns those of the adversarial calls that need only the accounts of `programAlloc`, and ether for `USER`. */
export function programCalls(): Record<string, Call[]> {
  // Fees of zero may change what a program reads from its context.
  const withFees = (fees: Call): Call[] =>
    PROGRAMS.filter(({ source }) => /FEE|GASPRICE/.test(source)).map(({ to }) => ({ to, ...fees }))
  return {
    specialRecipients: SPECIAL_CALLS,
    programs: PROGRAMS.map(({ to }) => ({ to })),
    programsWithValue: PROGRAMS.slice(0, 200).map(({ to }) => ({ ...PAID, to, gas: toHex(500_000) })),
    transfers: [...SPECIAL, holder(0), addressOf('nobody')].map((to) => ({
      ...PAID,
      to,
      gas: toHex(100_000),
    })),
    creations: PROGRAMS.slice(0, 100).map(({ source }) => ({ from: USER.address, data: assemble(source) })),
    programsWithZeroFees: [
      ...withFees({ gasPrice: '0x0', value: '0x0' }),
      ...withFees({ maxFeePerGas: '0x0', maxPriorityFeePerGas: '0x0' }),
    ],
  }
}

async function deploy(dir: string): Promise<Bed> {
  const artifacts = await fetchArtifacts(join(dir, 'packages'))
  const chain = new ChainBuilder(HOLDERS)
  // The first trader deploys the contracts.
  const world = { ...chain.world, traders: [...chain.world.traders.slice(0, 1), USER.address] }
  const net = Devnet.open(dir)
  await writeGenesis(net.genesisFile, { world, artifacts })
  const node = await net.addNode()
  try {
    await chain.deploy(net, artifacts)
    const state = await dumpState(node, chain.setupBlocks.length)
    for (const address of Object.keys(genesisJson({})['alloc'] as Alloc)) state.delete(address.toLowerCase())
    const accounts = [...state].map(([address, { balance, nonce, code, storage }]) => [
      address,
      { balance: toHex(balance), nonce: toHex(nonce), code, storage: Object.fromEntries(storage) },
    ])
    return { alloc: Object.fromEntries(accounts), world }
  } finally {
    await node.stop('SIGKILL')
  }
}

function encode(to: Hex, signature: string, ...args: readonly unknown[]): { to: Hex; data: Hex } {
  return { to, data: encodeFunctionData({ abi: parseAbi([`function ${signature}`] as string[]), args }) }
}
