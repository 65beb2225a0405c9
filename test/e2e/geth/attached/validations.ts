/**
 * Sends the trace with which an ERC-4337 bundler validates a user operation: `debug_traceCall` with `erc7562Tracer`,
 * and a state override that replaces the code of the entry point. A proxy on the node's socket sees what it costs.
 */
import assert from 'node:assert/strict'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { AttachedCluster } from '#test/support/attached-cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import type { SocketProxy } from './node-share.ts'
import type { AttachedRig } from './rig.ts'

const REPLICAS = 2
const VALIDATIONS = 12
const BALANCE_OF = '0x70a08231'

/** The cluster must run with `--state on-demand`, so that its replicas lack the state that the validation reads. */
export async function assertValidationsStayOffNode(
  { world, twin }: AttachedRig,
  { url }: AttachedCluster,
  proxy: SocketProxy,
): Promise<void> {
  const entryPoint = world.storageContract(71)
  const factory = world.storageContract(72)
  const sender = world.holder(1_234)
  // Reads a deposit, increments a nonce, checks the factory's code, and reads the sender's balance of a token.
  const simulation = code(`
    0 CALLDATALOAD 0 MSTORE 64 0 KECCAK256 SLOAD POP
    ${world.storageSlot(4)} SLOAD 1 ADD ${world.storageSlot(4)} SSTORE
    ${factory} EXTCODEHASH POP
    ${BALANCE_OF} 0 MSTORE ${sender} 32 MSTORE 32 0 36 28 ${world.token} GAS STATICCALL POP 32 0 RETURN`)
  const options = { tracer: 'erc7562Tracer', stateOverrides: { [entryPoint]: { code: toHex(simulation) } } }
  const head = await result(url, 'eth_blockNumber')
  const sent: string[] = []
  for (let i = 0; i < VALIDATIONS; i++) {
    // The gas differs, so that no response comes from a cache.
    const call = { to: entryPoint, input: `0x${'3'.padStart(64, '0')}`, gas: `0x${(1e6 + i).toString(16)}` }
    const endRecording = proxy.record()
    const trace = (await result(url, 'debug_traceCall', [call, 'latest', options])) as { output: string }
    sent.push(endRecording())
    assert.deepEqual(trace, await result(twin, 'debug_traceCall', [call, head, options]))
    assert.equal(Number(trace.output), 1_001_234)
  }
  assert.ok(!sent.join().includes('erc7562Tracer'))
  // Each replica fetches the state once.
  const fetches = sent.filter((text) => [entryPoint, factory, world.token].some((key) => text.includes(key)))
  assert.ok(fetches.length >= 1 && fetches.length <= REPLICAS, fetches.join('\n'))
  for (const text of fetches) assert.equal(text.match(/debug_traceCall/g)?.length, 1, text)
}
