/** Smoke test: starts `drover dev` on anvil, and follows a transaction from the gateway into a replica's state. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { mnemonicToAccount } from 'viem/accounts'
import { DEV_CHAIN_ID } from '#cli/dev/genesis.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

/** Generous, because `npm test` must also pass on an overloaded machine. */
const WAIT_MS = 180_000
/** One of anvil's well-known accounts, which the generated traffic does not send from. */
const SENDER = mnemonicToAccount(`${'test '.repeat(11)}junk`, { addressIndex: 4 })
const RECIPIENT = `0x${'42'.repeat(20)}` as const

test('drover dev mines a transaction and serves its result through the gateway', needs('anvil'), async () => {
  const ports = [`--port=${await freePort()}`, `--dashboard-port=${await freePort()}`]
  const dev = new DroverProcess('dev', ...ports, '--masters=1', '--replicas=1', '--gateways=1')
  try {
    const { gateway } = (await dev.start(WAIT_MS)) as { gateway: string }
    const balance = () => result(gateway, 'eth_getBalance', [RECIPIENT, 'latest'])
    assert.equal(await waitFor('a response', WAIT_MS, balance), '0x0')

    const transfer = await SENDER.signTransaction({
      chainId: DEV_CHAIN_ID,
      to: RECIPIENT,
      value: 42n,
      gas: 21_000n,
      maxFeePerGas: 10n ** 11n,
      maxPriorityFeePerGas: 10n ** 9n,
    })
    const hash = await waitFor('the gateway to accept the transaction', WAIT_MS, () =>
      result(gateway, 'eth_sendRawTransaction', [transfer]),
    )
    const receipt = await waitFor('the receipt', WAIT_MS, async () => {
      return (await result(gateway, 'eth_getTransactionReceipt', [hash])) ?? undefined
    })

    assert.partialDeepStrictEqual(receipt, { status: '0x1', to: RECIPIENT })
    assert.equal(await waitFor('the new balance', WAIT_MS, balance), '0x2a')
  } catch (error) {
    throw new Error(`${(error as Error).message}\n${dev.log}`, { cause: error })
  } finally {
    await dev.kill('SIGTERM')
  }
})
