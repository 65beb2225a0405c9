/** A cluster follows BNB Smart Chain's real client, which seals its own blocks. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { holder } from '#test/bench/workload/world.ts'
import { compareChains } from '#test/e2e/geth/compare.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { attach, untilServed } from '#test/e2e/portable/cluster.ts'
import { post } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { startBsc, VALIDATOR_SET } from './bsc-devnet.ts'

test('a cluster follows BNB Smart Chain under transactions, and serves its blocks, receipts and state', {
  ...needs('bsc'),
  timeout: scaled(600_000),
}, async () => {
  const user = new Wallet('bsc user')
  await using stack = new AsyncDisposableStack()
  const node = stack.use(await startBsc(fund(user)))
  const { ipc, http, genesisFile } = node
  const endpoints = await attach({ client: `ipc:${ipc}`, http, genesisFile, rules: 'unknown' }, stack)
  const { raw, address: token } = await user.deploy('Token')
  await node.mine([raw])

  for (let round = 0, compared = await untilServed(endpoints); round < sized(20, 200); round++) {
    await node.mine([
      await user.sign({ to: holder(round), value: 7n, type: 'legacy' }),
      await user.call('Token', token, 'mint', [user.address, 5n]),
      await user.call('Token', token, 'transfer', [holder(round), round % 2 === 0 ? 1n : 10n ** 9n]), // or it reverts
    ])
    const head = await untilServed(endpoints)
    await compareChains(node, endpoints.gateway, compared + 1, head)
    compared = head
    // Parlia pays the fees to the validator set in a system transaction.
    const reads = [
      ...[user.address, holder(round), VALIDATOR_SET].map((address) => ['eth_getBalance', address]),
      ['eth_getTransactionCount', user.address],
      ['eth_getStorageAt', token, '0x2'],
    ]
    for (const [method = '', ...rest] of reads) {
      const params = [...rest, toHex(head)]
      const response = await post(endpoints.gateway, { jsonrpc: '2.0', id: 1, method, params })
      const expected = { jsonrpc: '2.0', id: 1, result: await node.rpc(method, ...params) }
      assert.deepEqual([await response.json(), response.headers.get('x-drover-forwarded')], [expected, null])
    }
  }
})
