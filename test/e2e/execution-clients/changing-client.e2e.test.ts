/** `drover doctor` and a running master beside a node whose flags change. */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Finding } from '#master/profile/findings.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { PROFILES } from './profiles.ts'
import { startProfileProxy } from './proxy.ts'

const WAIT_MS = 90_000

test('doctor finds nothing wrong with geth over IPC, except another chain', needs('geth'), async (t) => {
  const net = await Devnet.start({ alloc: {} })
  t.after(() => net.stop())
  const { ipc } = await net.addNode({ kind: 'ordinary' })
  for (let i = 0; i < 3; i++) await net.produce()
  const healthy = await DroverProcess.run('doctor', '--client', ipc, '--json')
  const { findings } = JSON.parse(healthy.output) as { findings: Finding[] }
  assert.deepEqual([healthy.code, findings.filter(({ status }) => status !== 'ok')], [0, []])
  assert.match(findings.find(({ topic }) => topic === 'without rules')?.text ?? '', /by: walk, hints$/)
  assert.match(findings.find(({ topic }) => topic === 'state sync')?.text ?? '', /snap\/1/)
  assert.match(
    findings.find(({ topic }) => topic === 'local proving')?.text ?? '',
    /\d+ MB of disk and \d+ s/,
  )
  const foreign = await DroverProcess.run('doctor', '--client', ipc, '--chain', 'mainnet')
  assert.equal(foreign.code, 1)
  assert.match(foreign.output, /^failed +rules +--chain mainnet expects chain ID 1\b/m)
  const absent = await DroverProcess.run('doctor', '--client', `${ipc}.absent`, '--json')
  assert.deepEqual([absent.code, JSON.parse(absent.output).findings[0].topic], [1, 'connection'])
})

test(
  'a master names the flag when its node stops serving witnesses, and resumes by itself',
  needs('geth'),
  async (t) => {
    await using stack = new AsyncDisposableStack()
    const net = await Devnet.start({ alloc: {} })
    t.after(() => net.stop())
    for (let i = 0; i < 3; i++) await net.produce()
    // This node also refuses subscriptions on its socket.
    const missing = [...PROFILES.reth.missing, 'eth_subscribe']
    const proxy = await startProfileProxy(net.nodes[0] ?? assert.fail(), { ...PROFILES.reth, missing })
    stack.defer(() => proxy.stop())
    const cluster = await startCluster({
      client: proxy.url,
      genesisFile: net.genesisFile,
      replicas: 1,
    })
    stack.defer(() => cluster.stop())
    const { gateway, master } = cluster
    const untilServed = ({ number }: { readonly number: number }) =>
      waitFor(
        `block ${number}`,
        WAIT_MS,
        async () => Number(await result(gateway.url, 'eth_blockNumber')) === number || undefined,
      )
    await untilLinked(gateway.url)
    await untilServed(await net.produce())
    await waitFor("the node's ranges", WAIT_MS, async () => {
      const { state, stateproofs } = (await result(gateway.url, 'eth_capabilities')) as Record<
        string,
        { oldestBlock?: string }
      >
      return (state?.oldestBlock === '0x0' && stateproofs?.oldestBlock === '0x4') || undefined
    })

    missing.push('debug_executionWitness', 'debug_executionWitnessByBlockHash')
    const stuck = await net.produce()
    const reported = /master\/client-unsupported.*--rpc\.eth-proof-window 256/
    await waitFor('the condition', WAIT_MS, () => reported.test(master.log) || undefined)

    missing.splice(missing.indexOf('debug_executionWitnessByBlockHash'), 1)
    await untilServed(stuck)
    assert.doesNotMatch(master.log, /skipping the feed ahead|client-unreachable/)
  },
)
