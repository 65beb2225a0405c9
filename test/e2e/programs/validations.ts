/** Traces ERC-4337 validations with `erc7562Tracer`, with the requests that a bundler in safe mode sends. */
import { inspect } from 'node:util'
import { concat, encodeFunctionData, type Hex, parseAbi, slice, zeroAddress } from 'viem'
import { entryPoint06Abi, getUserOperationHash } from 'viem/account-abstraction'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { result } from '#test/support/json-rpc.ts'
import type { Endpoint, Facts } from './chain.ts'

const FACTORY = parseAbi([
  'function createAccount(address, uint256)',
  'function getAddress(address, uint256)',
])

/**
 * Traces `simulateValidation` and `handleOps`, for an operation that creates its account and for one that uses a
 * banned opcode.
 */
export async function traceValidations({ url, entryPoint, accountFactory, ruleBreaker }: Endpoint & Facts) {
  const owner = new Wallet('account owner')
  const ofFactory = (functionName: 'createAccount' | 'getAddress'): Hex =>
    encodeFunctionData({ abi: FACTORY, functionName, args: [owner.address, 0n] })
  const word = await result(url, 'eth_call', [
    { to: accountFactory, data: ofFactory('getAddress') },
    'latest',
  ])
  const accounts = [
    { sender: slice(word as Hex, 12), initCode: concat([accountFactory, ofFactory('createAccount')]) },
    { sender: ruleBreaker, initCode: '0x' },
  ] as const
  const traces: string[] = []
  for (const account of accounts) {
    const userOperation = {
      ...account,
      ...{ nonce: 0n, callGasLimit: 65_536n, verificationGasLimit: 1_000_000n, preVerificationGas: 65_536n },
      ...{ maxFeePerGas: 10n ** 9n, maxPriorityFeePerGas: 10n ** 9n },
      ...({ callData: '0x', paymasterAndData: '0x', signature: '0x' } as const),
    }
    const raw = getUserOperationHash({
      userOperation,
      chainId: DEVNET_CHAIN_ID,
      entryPointAddress: entryPoint,
      entryPointVersion: '0.6',
    })
    const signed = { ...userOperation, signature: await owner.account.signMessage({ message: { raw } }) }
    const options = {
      tracer: 'erc7562Tracer',
      stateOverrides: { [account.sender]: { balance: '0xde0b6b3a7640000' } },
    }
    for (const data of [
      encodeFunctionData({ abi: entryPoint06Abi, functionName: 'simulateValidation', args: [signed] }),
      encodeFunctionData({
        abi: entryPoint06Abi,
        functionName: 'handleOps',
        args: [[signed], owner.address],
      }),
    ]) {
      const call = { from: zeroAddress, to: entryPoint, data, gas: '0x200000' }
      const trace = await result(url, 'debug_traceCall', [call, 'latest', options])
      traces.push(inspect(trace, { sorted: true, depth: null, maxArrayLength: null, maxStringLength: null }))
    }
  }
  if (!traces[0]?.includes('CREATE2'))
    throw new Error(`the validation has not created the account: ${traces[0]}`)
  return { traces }
}
