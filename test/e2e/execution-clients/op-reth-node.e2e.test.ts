/** A cluster on default settings beside a real op-reth, under the shipped entry of OP Mainnet, from Karst into Lagoon. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import type { Json } from '#test/e2e/geth/node.ts'
import { callData, fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { isLocal, untilServed } from '#test/e2e/portable/cluster.ts'
import { startAttached } from '#test/support/attached-cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { listDevnet, shippedEntry } from '#test/support/known-chain.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { REFUNDED_GAS, startOpReth } from './op-reth-devnet.ts'

const WAIT_MS = 60_000
const LAGOON_BLOCK = 12

test('a cluster on default settings follows op-reth into Lagoon', {
  ...needs('op-reth-binary'),
  timeout: scaled(600_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const sender = new Wallet('sender')
  const net = await startOpReth(stack, fund(sender), LAGOON_BLOCK)
  const token = await sender.deploy('Token')
  await net.produce([token.raw])

  const { http, ipc, settings } = net.node
  const client = `ipc:${ipc}`
  await listDevnet({ http, genesisFile: settings.genesisFile }, shippedEntry('OP Mainnet', 'op-reth'))
  const cluster = await startAttached({
    client,
    isRight: async (url) => Number(await result(url, 'eth_blockNumber')) === net.head.number,
    firstResponseMsMax: scaled(WAIT_MS),
  })
  stack.defer(cluster.stop)
  const endpoints = { gateway: cluster.url, node: http }

  const mintUntil = async (number: number): Promise<void> => {
    while (net.head.number < number) {
      // The first block of a fork may have only deposits.
      const isFirst = net.head.number + 1 === LAGOON_BLOCK
      await net.produce(
        isFirst ? [] : [await sender.call('Token', token.address, 'mint', [sender.address, 1n])],
      )
      await untilServed(endpoints)
    }
  }
  const assertCallsAreLocal = async (): Promise<void> => {
    const call = { to: token.address, data: callData('Token', 'balanceOf', [sender.address]) }
    for (let i = 0; i < 3; i++) {
      await mintUntil(net.head.number + 1)
      await waitFor('a local call', WAIT_MS, async () => (await isLocal(endpoints, call)) || undefined)
    }
  }

  await t.test('calls stay off the node at Karst', assertCallsAreLocal)

  await t.test("blocks and receipts with Lagoon's refunds are as at the node", async () => {
    await mintUntil(LAGOON_BLOCK + 1)
    const assertSame = async (method: string, ...params: unknown[]): Promise<unknown> => {
      const expected = await net.node.rpc(method, ...params)
      assert.deepEqual(await result(cluster.url, method, params), expected, method)
      return expected
    }

    await assertSame('eth_getBlockByNumber', toHex(LAGOON_BLOCK + 1), true)
    const receipts = (await assertSame('eth_getBlockReceipts', toHex(LAGOON_BLOCK + 1))) as Json[]
    const [refunded, closing] = receipts.slice(-2)
    assert.deepEqual([refunded?.['opGasRefund'], closing?.['type']], [toHex(REFUNDED_GAS), '0x7d'])
    await assertSame('eth_getTransactionByHash', closing?.['transactionHash'] as Hex)
    await assertSame('eth_getBalance', sender.address, 'latest')
  })

  await t.test('calls stay off the node at Lagoon', assertCallsAreLocal)

  await t.test('status says what the node serves, and compare finds no difference', async (part) => {
    const status = await DroverProcess.run('status', '--gateway', cluster.url)
    assert.match(status.output, /^Following without rules\. The node serves traces, fees/)

    const args = ['--client', client, '--gateway', cluster.url, '--requests', '600']
    const { code, output } = await DroverProcess.run('compare', ...args)
    part.diagnostic(output)
    assert.equal(code, 0, output)
  })
})
