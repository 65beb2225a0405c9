/** Checks that an installation runs every role, and that its replica follows the chain and executes calls. */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import { type Installation, startDev } from '#test/support/installed-package.ts'
import { type JsonRpcResponse, post, result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

/** Leaves the processors to an emulated cluster. */
const POLL_MS = 500
/** Creation code that returns the block's number. */
const RETURN_NUMBER = '0x4360005260206000f3'

/** @param fallbacks the native modules that the platform lacks */
export async function checkCluster(
  installation: Installation,
  { fallbacks = [] as readonly string[], blockTime = '1s' } = {},
): Promise<void> {
  const flags = ['--masters=1', '--gateways=1', '--log-format=json', `--block-time=${blockTime}`]
  await using dev = await startDev(installation, ...flags)
  // The node answers too, even if no replica has started.
  const fromReplica = (method: string, ...params: readonly unknown[]): Promise<unknown> =>
    waitFor(`${method} from the replica`, installation.waitMs, async () => {
      await sleep(POLL_MS)
      const response = await post(
        dev.gateway,
        { jsonrpc: '2.0', id: 1, method, params },
        { 'x-drover-explain': '1' },
      )
      const { result: value, error } = (await response.json()) as JsonRpcResponse
      assert.ifError(error)
      assert.match(response.headers.get('x-drover-explain') ?? '', /^sent to r1 /)
      assert.equal(response.headers.get('x-drover-forwarded'), null)
      return value
    })
  const later = Number(await result(dev.gateway, 'eth_blockNumber')) + 3
  const block = `0x${later.toString(16)}`
  assert.equal(Number(await fromReplica('eth_call', { data: RETURN_NUMBER }, block)), later)
  const transfer = { from: DEV_ACCOUNTS[0], to: DEV_ACCOUNTS[1], value: '0x1' }
  const trace = await fromReplica('debug_traceCall', transfer, block, { tracer: 'callTracer' })
  assert.partialDeepStrictEqual(trace, { gasUsed: '0x5208' })
  assert.equal((await fetch(dev.page)).status, 200)

  const output = dev.output()
  const missing = output.matchAll(/native module is not available.*"module":"(\w+)"/g)
  assert.deepEqual([...new Set(Array.from(missing, ([, name = '']) => name))].sort(), fallbacks, output)
  assert.doesNotMatch(output, /\(node:\d+\)|"level":"error"|exited/)
}
