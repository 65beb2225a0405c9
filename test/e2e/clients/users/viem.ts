/** The library compatibility workload (user.ts), written with viem. */
import { createWalletClient, erc20Abi as abi, http, publicActions, webSocket } from 'viem'
import { privateKeyToAccount } from 'viem/accounts'
import { localhost } from 'viem/chains'
import type { Task, LibraryWorkload } from './user.ts'

export const viem: LibraryWorkload = {
  async read(task) {
    const { token: address, holder, hash } = task
    const client = clientFor(task)
    const approval = { abi, address, functionName: 'approve', args: [holder, 7n] } as const
    return {
      block: await client.getBlock({ includeTransactions: true }),
      transaction: await client.getTransaction({ hash }),
      receipt: await client.getTransactionReceipt({ hash }),
      code: await client.getCode({ address }),
      slot: await client.getStorageAt({ address, slot: '0x2' }),
      oldBalance: await client.readContract({
        abi,
        address,
        functionName: 'balanceOf',
        args: [holder],
        blockNumber: 2n,
      }),
      events: await client.getContractEvents({ abi, address, fromBlock: 0n }),
      fees: await client.estimateFeesPerGas(),
      feeHistory: await client.getFeeHistory({ blockCount: 3, rewardPercentiles: [50] }),
      gas: await client.estimateContractGas(approval),
      simulated: (await client.simulateBlocks({ blocks: [{ calls: [{ to: holder }] }] }))[0]?.calls,
      revert: await client
        .simulateContract({ ...approval, functionName: 'transfer' })
        .catch((error) => error.shortMessage),
    }
  },
  async send(task) {
    const { token: address, holder } = task
    const client = clientFor(task)
    const received = Promise.withResolvers<unknown>()
    const ready = Promise.withResolvers<void>()
    const stop = client.watchContractEvent({
      abi,
      address,
      onError: received.reject,
      onLogs(logs) {
        ready.resolve()
        for (const { eventName, args } of logs) if (eventName === 'Approval') received.resolve(args.value)
      },
    })
    await ready.promise
    const hash = await client.writeContract({ abi, address, functionName: 'approve', args: [holder, 7n] })
    const { status, gasUsed } = await client.waitForTransactionReceipt({ hash })
    return { status, gasUsed, received: await received.promise.finally(stop) }
  },
}

function clientFor({ url, key }: Task) {
  // viem's keep-alive timer would outlive the socket, and keep the test running.
  const transport = url.startsWith('ws')
    ? webSocket(url, { reconnect: false, keepAlive: false })
    : http(url, { batch: true })
  const account = privateKeyToAccount(key)
  return createWalletClient({ account, transport, chain: localhost, pollingInterval: 200 }).extend(
    publicActions,
  )
}
