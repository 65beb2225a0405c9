/** A heavy call does not fail over, so a master that is stopped must first finish those that it has accepted. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { startWorld } from '#test/e2e/geth/dishonest/world.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { waitFor } from '#test/support/wait.ts'

const TRACE = ['debug_traceBlockByNumber', ['0x1', { tracer: '4byteTracer' }]] as const

test('a master that gets SIGTERM finishes the trace that its node is running', needs('geth'), async () => {
  await using stack = new AsyncDisposableStack()
  const { net } = await startWorld()
  stack.defer(() => net.stop())
  let onTrace = async (): Promise<void> => {}
  const node = await startRpcServer('http', async ({ method, params }) => {
    if (JSON.stringify(params ?? []).includes('4byteTracer')) await onTrace()
    return rpcCall(net.nodes[0]?.http ?? '', method, params)
  })
  stack.defer(() => node.stop())
  const gatewayOptions = ['--cache-size', '0']
  const { master, gateway, replicas, stop } = await startCluster({
    client: node.url,
    genesisFile: net.genesisFile,
    replicas: 1,
    gatewayOptions,
  })
  stack.defer(stop)
  const trace = () => result(gateway.url, ...TRACE)
  await waitFor('the block', 60_000, trace)
  await replicas[0]?.process.kill('SIGKILL')
  const expected = await waitFor("the node's trace", 60_000, trace)

  let exitCode: Promise<number | null> | undefined
  onTrace = async () => {
    exitCode = master.kill('SIGTERM')
    await master.waitForLog(/stopping/)
    await sleep(500)
  }
  assert.deepEqual(await trace(), expected)
  assert.equal(await exitCode, 0)
})
