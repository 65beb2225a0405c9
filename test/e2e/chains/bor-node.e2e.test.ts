/** A cluster on default settings follows Polygon's real node at Salvador, under trusted rules. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { isComplete } from '#cluster/status/gateway-report.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { compareChains } from '#test/e2e/geth/compare.ts'
import { fund } from '#test/e2e/geth/wallet.ts'
import { untilServed } from '#test/e2e/portable/cluster.ts'
import { programAlloc, USER } from '#test/e2e/portable/programs.ts'
import { startAttached } from '#test/support/attached-cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { borTraffic, startBor } from './bor-devnet.ts'

const WAIT_MS = 120_000
const ROUNDS = 10

test('a cluster executes the blocks of bor, copies its state, and responds as it does', {
  ...needs('bor-binary'),
  timeout: scaled(600_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const bor = stack.use(await startBor({ ...fund(USER), ...programAlloc() }))
  const client = `ipc:${bor.ipc}`
  const isRight = async (url: string) => Number(await result(url, 'eth_blockNumber')) > 0
  const cluster = await startAttached({
    client,
    more: ['--replicas', '1'],
    isRight,
    firstResponseMsMax: WAIT_MS,
  })
  stack.defer(cluster.stop)
  await waitFor('the full state', WAIT_MS, async () => {
    const { replicas } = await fetchStatus(cluster.url)
    return (replicas.length > 0 && replicas.every(isComplete)) || undefined
  })

  const endpoints = { gateway: cluster.url, node: bor.http }
  const first = await untilServed(endpoints)
  for (let round = 0; round < ROUNDS; round++) await bor.mine(await borTraffic(round))
  await compareChains(bor, cluster.url, first, await untilServed(endpoints))

  const { code, output } = await DroverProcess.run('compare', '--client', client, '--gateway', cluster.url)
  t.diagnostic(output)
  assert.equal(code, 0, output)

  // Gateways report on portable calls only while the masters have no trusted rules.
  assert.equal((await fetchStatus(cluster.url)).portable, undefined)
})
