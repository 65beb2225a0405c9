/** The library compatibility workload (user.ts), written with ethers. */
import { Contract, JsonRpcProvider, Wallet, WebSocketProvider } from 'ethers'
import { erc20Abi } from 'viem'
import type { Task, LibraryWorkload } from './user.ts'

export const ethers: LibraryWorkload = {
  async read(task) {
    const { holder, hash } = task
    const { provider, token } = connect(task)
    return {
      network: await provider.getNetwork(),
      block: await provider.getBlock('latest', true),
      transaction: await provider.getTransaction(hash),
      receipt: await provider.getTransactionReceipt(hash),
      code: await token.getDeployedCode(),
      slot: await provider.getStorage(token, 2),
      oldBalance: await token.getFunction('balanceOf')(holder, { blockTag: 2 }),
      events: await token.queryFilter('Transfer'),
      fees: await provider.getFeeData(),
      gas: await token.getFunction('approve').estimateGas(holder, 7),
      revert: await token
        .getFunction('transfer')
        .staticCall(holder, 7)
        .catch((error) => error.shortMessage),
    }
  },
  async send(task) {
    const { token } = connect(task)
    const received = Promise.withResolvers<bigint>()
    await token.once('Approval', (_owner, _spender, value) => received.resolve(value))
    const { status, gasUsed } = await (await token.getFunction('approve')(task.holder, 7)).wait()
    return { status, gasUsed, received: await received.promise }
  },
}

function connect({ url, key, token }: Task) {
  const Provider = url.startsWith('ws') ? WebSocketProvider : JsonRpcProvider
  const provider = new Provider(url, undefined, { pollingInterval: 200 })
  return { provider, token: new Contract(token, erc20Abi, new Wallet(key, provider)) }
}
