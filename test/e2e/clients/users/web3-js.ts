/** The library compatibility workload (user.ts), written with web3.js. */
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { erc20Abi } from 'viem'
import { LIBRARIES } from '#test/support/prerequisites.ts'
import type { Task, LibraryWorkload } from './user.ts'

export const web3Js: LibraryWorkload = {
  async read(task) {
    const { holder, hash } = task
    const { eth, token, from } = connect(task)
    return {
      network: [await eth.getChainId(), await eth.net.getId()],
      block: await eth.getBlock('latest', true),
      transaction: await eth.getTransaction(hash),
      receipt: await eth.getTransactionReceipt(hash),
      code: await eth.getCode(task.token),
      slot: await eth.getStorageAt(task.token, 2),
      oldBalance: await token.methods.balanceOf(holder).call({}, 2),
      events: await token.getPastEvents('Transfer', { fromBlock: 0 }),
      fees: await eth.calculateFeeData(),
      feeHistory: await eth.getFeeHistory(3, 'latest', [50]),
      gas: await token.methods.approve(holder, 7).estimateGas({ from }),
      accessList: await token.methods.approve(holder, 7).createAccessList({ from }),
      revert: await token.methods
        .transfer(holder, 7)
        .call({ from })
        .catch((error: Error) => error.cause),
    }
  },
  async send(task) {
    const { token, from } = connect(task)
    const received = Promise.withResolvers<{ data: string } | undefined>()
    if (task.url.startsWith('ws')) token.events.Approval().on('data', received.resolve)
    else received.resolve(undefined)
    const { status, gasUsed } = await token.methods.approve(task.holder, 7).send({ from })
    return { status, gasUsed, received: (await received.promise)?.data }
  },
}

/** Connects web3.js. It is untyped, because the package is not a dependency of this project. */
function connect({ url, key, token }: Task) {
  const { Web3, WebSocketProvider } = createRequire(join(LIBRARIES, 'package.json'))('web3')
  const { eth } = new Web3(
    url.startsWith('ws') ? new WebSocketProvider(url, {}, { autoReconnect: false }) : url,
  )
  const [{ address: from }] = eth.accounts.wallet.add(key)
  return { eth, from, token: new eth.Contract(erc20Abi, token) }
}
