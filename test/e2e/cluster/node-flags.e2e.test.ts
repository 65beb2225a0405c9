/** A cluster honours the values that operators give the node's flags. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { type JsonRpcResponse, post, result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { openRig } from './rig.ts'

const ADDRESS = `0x${'77'.repeat(20)}`
/** The parameters of a call that returns 600,000 bytes, which are 1.2 MB of JSON. */
const LARGE = [{ to: ADDRESS }, 'latest', { [ADDRESS]: { code: '0x620927c05ff3' } }]

test('a batch has responses of 100 MB, without a timeout of the EVM', needs('anvil'), async (t) => {
  const rig = await openRig({
    blockTimeMs: 1_000,
    replicas: 1,
    replicaOptions: ['--batch-response-max-size=100000000', '--rpc-evm-timeout=0', '--request-timeout=10m0s'],
    gatewayOptions: ['--request-timeout=10m0s', '--max-request-size=0'],
  })
  t.after(() => rig.close())

  const { replicas, gateway } = rig.cluster
  const outcomesAt = async (url: string, length: number): Promise<number[]> => {
    await waitFor(
      'the first block',
      30_000,
      async () => Number(await result(url, 'eth_blockNumber')) || undefined,
    )

    const batch = Array.from({ length }, (_, id) => ({
      jsonrpc: '2.0',
      id,
      method: 'eth_call',
      params: LARGE,
    }))
    const responses = (await (await post(url, batch)).json()) as JsonRpcResponse[]
    return responses.map((one) => one.error?.code ?? String(one.result).length).toSorted((a, b) => b - a)
  }

  // The 84th response exceeds the limit, and is still sent.
  const served = Array(84).fill(1_200_002)
  for (const { url } of replicas) assert.deepEqual(await outcomesAt(url, 86), [...served, -32003, -32003])
  assert.deepEqual(await outcomesAt(gateway.url, 84), served)
})
