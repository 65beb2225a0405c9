/** `drover doctor` beside Avalanche's client, which serves all that a master requests, but has other accounts. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { CORETH_CHAIN_ID, startCoreth } from './coreth.ts'

test('doctor fails beside coreth, and names its accounts as the cause', needs('coreth'), async (t) => {
  const wallet = new Wallet('coreth')
  const { url, stop } = await startCoreth({ alloc: fund(wallet) })
  t.after(stop)
  const doctor = async (): Promise<string> => {
    const { code, output } = await DroverProcess.run('doctor', '--client', url, '--min-free-disk=0')
    return `${code} ${output}`.replaceAll(/\s+/g, ' ').trim()
  }
  assert.match(await doctor(), /^0 .* unknown block proof .* only a proven block shows/)

  const payment = { to: wallet.address, value: 1n, chainId: CORETH_CHAIN_ID, maxFeePerGas: 10n ** 12n }
  await result(url, 'eth_sendRawTransaction', [await wallet.sign(payment)])
  await waitFor('block 1', 30_000, async () => (await result(url, 'eth_blockNumber')) === '0x1' || undefined)
  const report = await doctor()
  assert.match(report, /^1 .* failed block proof no source proves block 1\. /)
  assert.match(report, /block proof .*accounts are not supported: one has 5 fields.* outage /)
})
