/**
 * The chain that the real programs run on: one geth that mines a block a second, and a cluster without its rules.
 * The contracts come from the programs' packages, and have the addresses that they have on public chains.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { concat, getCreate2Address, pad, zeroHash } from 'viem'
import { DEPLOYER, DEPLOYER_CODE } from '#cli/dev/genesis.ts'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import { Devnet, type Hex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { attach, type Endpoints, isLocal } from '#test/e2e/portable/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { PROGRAMS } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const BLOCK_TIME_MS = 1_000
const WAIT_MS = 60_000
const TOKEN_COUNT = 10
const OWNER_SEED = 'owner'
const MULTICALL3 = '0xca11bde05977b3631167028862be2a173976ca11'
/** Safe's copy of the standard CREATE2 deployer. */
const SAFE_DEPLOYER = '0x914d7fec6aac8cd542e72bca78b30650d45643d7'
const ENTRY_POINT_SALT = '0x90d8084deab30c2a37c45e8d47f49f2f7965183cb6990a98943ef94940681de3'
const ERC4337_ARTIFACTS = join(PROGRAMS, 'alto/node_modules/@account-abstraction/contracts/artifacts')
const SAFE_ARTIFACTS = join(PROGRAMS, 'safe-eth-py/safe_eth/eth/contracts/abis')

/** Deploys the contracts, and holds ether and each of the tokens. */
export const OWNER = new Wallet(OWNER_SEED)
/** alto's accounts, which have ether. */
export const UTILITY = new Wallet('utility')
export const EXECUTOR = new Wallet('executor')

export interface Contracts {
  readonly multicall: Hex
  readonly tokens: readonly Hex[]
  /** ERC-4337's EntryPoint 0.7, and its factory of SimpleAccounts. */
  readonly entryPoint: Hex
  readonly accountFactory: Hex
  /** The contracts of Safe 1.4.1. */
  readonly safeSingleton: Hex
  readonly safeFactory: Hex
  readonly fallbackHandler: Hex
  readonly multiSend: Hex
}

export interface Chain extends Endpoints {
  readonly contracts: Contracts
  /** A directory that is deleted with the chain. */
  readonly dir: string
  /** Mines the pool's transactions while `work` runs. */
  whileMining<T>(work: () => Promise<T>): Promise<T>
}

/** Starts geth and the cluster, which stop when `stack` is disposed of, and waits for the cluster's first probe. */
export async function startChain(stack: AsyncDisposableStack): Promise<Chain> {
  // A contract that a transaction has deployed has the nonce 1.
  const deployed = (code: Hex) => ({ balance: '0x0', nonce: '0x1', code })
  const alloc = {
    ...fund(OWNER, UTILITY, EXECUTOR),
    [DEPLOYER]: deployed(DEPLOYER_CODE),
    [SAFE_DEPLOYER]: deployed(DEPLOYER_CODE),
    [MULTICALL3]: deployed(multicallCode()),
  }
  const net = await Devnet.start({ alloc, nodes: 0 })
  stack.defer(() => net.stop())

  // The replica's state sync needs a peer slot, and the programs may offer a tip that geth does not mine by default.
  const node = await net.addNode({ args: ['--maxpeers', '5', '--miner.gasprice', '1'] })
  const contracts = await deployContracts(net, node.http)

  const endpoints = await attach(
    { client: node.webSocket, http: node.http, genesisFile: net.genesisFile, rules: 'hidden' },
    stack,
  )
  // This call touches no account, so it confirms nothing that the programs use.
  const deployless = { data: assemble('32 0 RETURN') }
  await waitFor('the first probe', WAIT_MS, async () => (await isLocal(endpoints, deployless)) || undefined)

  return {
    ...endpoints,
    contracts,
    dir: net.dir,
    async whileMining(work) {
      const running = work()
      const ended = Promise.allSettled([running])
      while ((await Promise.race([ended, sleep(BLOCK_TIME_MS)])) === undefined)
        await net.produce({ txs: 'pool' })
      return running
    },
  }
}

/** Deploys the contracts and mints the tokens in one block. */
async function deployContracts(net: Devnet, url: string): Promise<Contracts> {
  // A wallet counts its nonces, so each chain needs a new one.
  const owner = new Wallet(OWNER_SEED)
  const txs: Hex[] = []
  const create2 = async (from: Hex, salt: Hex, bytecode: Hex): Promise<Hex> => {
    txs.push(await owner.sign({ to: from, data: concat([salt, bytecode]), gas: 8_000_000n }))
    return getCreate2Address({ from, salt, bytecode })
  }

  const entryPoint = await create2(DEPLOYER, ENTRY_POINT_SALT, bytecodeOf(ERC4337_ARTIFACTS, 'EntryPoint'))
  const factoryCode = concat([bytecodeOf(ERC4337_ARTIFACTS, 'SimpleAccountFactory'), pad(entryPoint)])
  const accountFactory = await create2(DEPLOYER, zeroHash, factoryCode)

  const deploySafe = (name: string) =>
    create2(SAFE_DEPLOYER, zeroHash, bytecodeOf(SAFE_ARTIFACTS, `${name}_V1_4_1`))
  const safeSingleton = await deploySafe('Safe')
  const safeFactory = await deploySafe('ProxyFactory')
  const fallbackHandler = await deploySafe('CompatibilityFallbackHandler')
  const multiSend = await deploySafe('MultiSend')
  await deploySafe('SimulateTxAccessor') // safe-eth-py knows its address

  const tokens: Hex[] = []
  for (let i = 0; i < TOKEN_COUNT; i++) {
    const { raw, address } = await owner.deploy('Token')
    txs.push(raw, await owner.call('Token', address, 'mint', [owner.address, 10n ** 24n]))
    tokens.push(address)
  }

  const { hash } = await net.produce({ txs })
  const receipts = (await result(url, 'eth_getBlockReceipts', [hash])) as { status: Hex }[]
  assert.deepEqual(
    receipts.map(({ status }) => status),
    txs.map(() => '0x1'),
  )

  return {
    multicall: MULTICALL3,
    tokens,
    entryPoint,
    accountFactory,
    safeSingleton,
    safeFactory,
    fallbackHandler,
    multiSend,
  }
}

function bytecodeOf(dir: string, name: string): Hex {
  return JSON.parse(readFileSync(join(dir, `${name}.json`), 'utf8')).bytecode
}

/** Reads the runtime code of Multicall3 from multicall.py. */
function multicallCode(): Hex {
  const constants = readFileSync(join(PROGRAMS, 'multicall/multicall/constants.py'), 'utf8')
  const code = /^MULTICALL3_BYTECODE[^"]*"0x(\w+)"/m.exec(constants)?.[1]
  return `0x${code ?? assert.fail('multicall.py has no MULTICALL3_BYTECODE')}`
}
