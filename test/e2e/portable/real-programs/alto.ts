/**
 * Runs the bundler alto, and has it estimate and include user operations of new SimpleAccounts. Only alto uses the
 * recorded URL. The wallets read from geth, so that their calls are not counted.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { createPublicClient, createWalletClient, encodeFunctionData, http, parseAbi, parseEther } from 'viem'
import {
  type BundlerClient,
  createBundlerClient,
  getUserOperationHash,
  type UserOperation,
} from 'viem/account-abstraction'
import { localhost } from 'viem/chains'
import { DEVNET_CHAIN_ID, type Hex } from '#test/e2e/geth/devnet.ts'
import { callData, Wallet } from '#test/e2e/geth/wallet.ts'
import { untilServed } from '#test/e2e/portable/cluster.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { PROGRAMS } from '#test/support/prerequisites.ts'
import { ServerProcess } from '#test/support/server-process.ts'
import { scaled } from '#test/support/wait.ts'
import { type Chain, EXECUTOR, OWNER, UTILITY } from './chain.ts'

const ALTO = join(PROGRAMS, 'alto/node_modules/@pimlico/alto/esm/cli/alto.js')
const ACCOUNT_COUNT = 4
const POLL_EVERY_MS = 250
const WAIT_MS = scaled(60_000)
const FEES = { maxFeePerGas: 10_000_000_000n, maxPriorityFeePerGas: 2_000_000_000n }
const ABI = parseAbi([
  'function createAccount(address owner, uint256 salt) returns (address)',
  'function getAddress(address owner, uint256 salt) view returns (address)',
  'function execute(address to, uint256 value, bytes data)',
])

/** A SimpleAccount that has ether, but need not exist yet. */
interface Account {
  readonly address: Hex
  readonly signer: Wallet
}

/** Starts alto at `url`, and returns once it has included three operations of each account. */
export async function runAlto(chain: Chain, url: string): Promise<void> {
  const port = await freePort()
  const bundlerUrl = `http://127.0.0.1:${port}`
  const flags = {
    'rpc-url': url,
    port,
    entrypoints: chain.contracts.entryPoint,
    'utility-private-key': UTILITY.key,
    'executor-private-keys': EXECUTOR.key,
    // Safe mode needs a JavaScript tracer, which only a node can run.
    'safe-mode': false,
  }
  const words = Object.entries(flags).map(([name, value]) => `--${name}=${value}`)
  using alto = new ServerProcess([process.execPath, ALTO, ...words], join(chain.dir, 'alto.log'), () =>
    result(bundlerUrl, 'eth_supportedEntryPoints'),
  )
  const [accounts] = await Promise.all([fundAccounts(chain), alto.start()])
  await untilServed(chain)

  const transport = http(bundlerUrl, { retryCount: 0, timeout: WAIT_MS })
  const bundler = createBundlerClient({ transport, pollingInterval: POLL_EVERY_MS })
  await Promise.all(accounts.map((account) => useAccount(account, { chain, bundler })))
}

async function fundAccounts({ node, contracts }: Chain): Promise<Account[]> {
  const options = { chain: localhost, transport: http(node), pollingInterval: POLL_EVERY_MS }
  const reader = createPublicClient(options)
  const sender = createWalletClient({ ...options, account: OWNER.account })

  const accounts: Account[] = []
  for (let i = 0; i < ACCOUNT_COUNT; i++) {
    const signer = new Wallet(`signer ${i}`)
    const address = await reader.readContract({
      address: contracts.accountFactory,
      abi: ABI,
      functionName: 'getAddress',
      args: [signer.address, 0n],
    })
    const hash = await sender.sendTransaction({ to: address, value: parseEther('10') })
    await reader.waitForTransactionReceipt({ hash, timeout: WAIT_MS })
    accounts.push({ address, signer })
  }
  return accounts
}

/** Creates the account with a payment in ether, and then mints and transfers a token. */
async function useAccount(
  { address, signer }: Account,
  { chain, bundler }: { readonly chain: Chain; readonly bundler: BundlerClient },
): Promise<void> {
  const { entryPoint, accountFactory, tokens } = chain.contracts
  const token = tokens[0] ?? assert.fail('there is no token')
  const creation = {
    factory: accountFactory,
    factoryData: encodeFunctionData({ abi: ABI, functionName: 'createAccount', args: [signer.address, 0n] }),
  }
  const calls = [
    [signer.address, parseEther('1'), '0x'],
    [token, 0n, callData('Token', 'mint', [address, 100n])],
    [token, 0n, callData('Token', 'transfer', [signer.address, 10n])],
  ] as const

  for (const [nonce, args] of calls.entries()) {
    const draft = {
      sender: address,
      nonce: BigInt(nonce),
      ...(nonce === 0 && creation),
      callData: encodeFunctionData({ abi: ABI, functionName: 'execute', args }),
      ...FEES,
      signature: await signer.account.signMessage({ message: 'a placeholder for the estimate' }),
    }
    const limits = await bundler.estimateUserOperationGas({ ...draft, entryPointAddress: entryPoint })

    const userOperation: UserOperation<'0.7'> = { ...draft, ...limits }
    const hash = getUserOperationHash({
      userOperation,
      chainId: DEVNET_CHAIN_ID,
      entryPointAddress: entryPoint,
      entryPointVersion: '0.7',
    })
    const signature = await signer.account.signMessage({ message: { raw: hash } })
    await bundler.sendUserOperation({ ...userOperation, signature, entryPointAddress: entryPoint })

    const { success } = await bundler.waitForUserOperationReceipt({ hash, timeout: WAIT_MS })
    assert.ok(success, `operation ${nonce} of ${address} has failed`)
  }
}
