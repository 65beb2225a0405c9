/** A node with trusted rules begins to differ in one tracer, as after a new release, and the gateway follows it. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { SHARED_METHODS } from '#gateway/forward/prefer-node.ts'
import { REPLICA_TRACERS } from '#ethereum/rpc/pass-through/table.ts'
import type { Lie } from '#test/e2e/geth/dishonest/proxy.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { reportAt, startBehindProxy } from './behind-proxy.ts'

delete process.env['DROVER_SKIP_SELF_CHECK']

const WAIT_MS = 60_000
const METHOD = 'debug_traceTransaction'
const TRACERS = { changed: 'callTracer', other: '4byteTracer' }
/** The changed tracer has one example with a configuration, and one without. */
const FINDINGS = 2
/** Everything else is skipped, so that a round takes seconds. */
const SKIPPED = [...SHARED_METHODS, ...REPLICA_TRACERS, 'structLogs'].filter(
  (name) => name !== METHOD && !Object.values(TRACERS).includes(name),
)

test('a tracer that begins to differ is served by the node, also after a restart, until the command ends that', {
  ...needs('geth'),
  timeout: scaled(240_000),
}, async (t) => {
  let isChanged = false
  const lie: Lie = (json, { method, params }) =>
    isChanged && method === METHOD && JSON.stringify(params).includes(TRACERS.changed)
      ? json.replace('{', '{"added":true,')
      : json
  const { run, rig, proxy, file, url, admin } = await startBehindProxy(t, lie, { skipSelfCheck: SKIPPED })
  const { transactions } = (await result(rig.twin, 'eth_getBlockByNumber', ['latest', false])) as {
    transactions: string[]
  }

  /** Traces a transaction on a new connection, so that both of the gateway's processes get calls. */
  const trace = async (tracer: string, hash = transactions[0]) => {
    const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: METHOD, params: [hash, { tracer }] })
    const headers = { 'content-type': 'application/json', connection: 'close' }
    const response = await fetch(url, { method: 'POST', headers, body })
    const { result } = (await response.json()) as { result?: unknown }
    return { result, isForwarded: response.headers.has('x-drover-forwarded') }
  }
  const waitUntilForwarded = (isForwarded: boolean) =>
    waitFor(`forwarding to be ${isForwarded}`, WAIT_MS, async () => {
      const traces = await Promise.all(Array.from({ length: 10 }, () => trace(TRACERS.changed)))
      return traces.every((one) => one.result !== undefined && one.isForwarded === isForwarded) || undefined
    })
  const assertEqualsNode = async (): Promise<void> => {
    for (const hash of [...transactions, ...transactions]) {
      const theirs = await result(proxy.url, METHOD, [hash, { tracer: TRACERS.changed }])
      assert.partialDeepStrictEqual(theirs, { added: true })
      assert.deepEqual((await trace(TRACERS.changed, hash)).result, theirs)
    }
  }
  await waitUntilForwarded(false)

  isChanged = true
  const timesFound = (): number => run.log.split('the self-check has found a difference').length - 1
  await waitFor('the findings', WAIT_MS, () => timesFound() === FINDINGS || undefined)
  await new Promise((resolve) => setTimeout(resolve, scaled(2_500))) // for two exchanges with the master
  assert.match((await reportAt(admin)()).differences[0]?.request ?? '', new RegExp(TRACERS.changed))
  await assertEqualsNode()
  assert.equal((await trace(TRACERS.other)).isForwarded, false)

  // The finding returns from the master's file, without being made again.
  await run.stop()
  await run.start()
  const before = timesFound()
  await waitUntilForwarded(true)
  await assertEqualsNode()
  assert.equal(timesFound(), before)

  const { output } = await DroverProcess.run(
    'maintain',
    '--config',
    file,
    '--machine',
    'a',
    '--release',
    'findings',
  )
  isChanged = false
  assert.ok(output.includes(`findings ended: ${FINDINGS}.`), output)
  await waitUntilForwarded(false)
})
