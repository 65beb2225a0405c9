/** Real clusters beside a replay of Base's node, which has no proof window (execution-clients/base-replay.ts). */
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import type { GatewayStatus } from '#gateway/status/status.ts'
import type { Finding } from '#master/profile/findings.ts'
import { BaseReplay, MISSED_BLOCKS, type Release, type Via } from '#test/e2e/execution-clients/base-replay.ts'
import { runDoctor } from '#test/e2e/execution-clients/refusal.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { startAttached } from '#test/support/attached-cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { postRaw } from '#test/support/post-text.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

// Turn the self-check off, because on a slow machine it gets to calls that the recording lacks.
process.env['DROVER_SKIP_SELF_CHECK'] = '*'

const WAIT_MS = 60_000
/** What a cluster asks without depending on it. Any other call that the recording lacks fails the test. */
const OPTIONAL_CALLS =
  /^(eth_(call|callMany|estimateGas|getLogs|maxPriorityFeePerGas|getProof|getBlockAccessList|subscribe)|debug_getRawBlockAccessList|hardhat_metadata|net_version|trace_(call|filter|get|replayTransaction)|web3_sha3|debug_executionWitnessByBlockHash)$/

/** The recording of March 2026 is older than the probes of the node's dialect and of its kind of chain. */
const LATER_PROBES = /^(debug_traceCall|eth_fillTransaction|eth_getFinalizedHeader|eth_getHeaderByNumber)$/

/** The calls of the sources that a master tries if it cannot use a block's notification. */
const LATER_SOURCES = /^(eth_getBlockAccessList|reth_getBlockExecutionOutcome|eth_getAccountInfo)$/

const CASES: readonly { via: Via; release: Release; source: string }[] = [
  { via: 'ipc', release: '1.8', source: 'notification' },
  { via: 'ipc', release: 'March 2026', source: 'notification' },
  { via: 'ws', release: 'March 2026', source: 'keys' },
]

for (const { via, release, source } of CASES)
  test(
    `a cluster follows Base's node (${release}) over ${via} with the source ${source}, and needs no proof`,
    release === '1.8' ? {} : needs('base-reth'),
    async () => {
      await using stack = new AsyncDisposableStack()
      const replay = new BaseReplay(via, release)
      const server = stack.adopt(await replay.listen(), (one) => one.stop())
      for (let i = 0; i < MISSED_BLOCKS; i++) replay.advance()

      const { findings }: { findings: Finding[] } = JSON.parse((await runDoctor(server.url)).output)
      // To estimate an import of history, `doctor` asks for old blocks' outcomes, which the recordings lack.
      replay.gaps.delete('reth_getBlockExecutionOutcome')
      const findingOn = (topic: string) => JSON.stringify(findings.find((one) => one.topic === topic))
      // The nearest rules reproduce that block of 1.8.
      const ofDoctor = release === '1.8' ? 'witness' : 'keys'
      assert.match(
        findingOn('block proof'),
        new RegExp(`"ok".*proved block 4 .*source: ${ofDoctor}.*would start at block 0`),
      )
      assert.match(
        findingOn('state changes'),
        via === 'ipc' ? /"ok".*by chain notifications/ : /each block costs it a witness/,
      )

      const statusOf = async (url: string) => (await (await fetch(`${url}/status`)).json()) as GatewayStatus
      const isAtHead = async (url: string): Promise<boolean> => {
        const [replica] = (await statusOf(url)).replicas
        const latest = (await result(url, 'eth_getBlockByNumber', ['latest', false])) as { hash: string }
        return latest.hash === replay.head.hash && replica?.head === Number(replay.head.number)
      }
      const cluster = await startAttached({
        client: server.url,
        more: ['--replicas', '1', '--state', 'on-demand', ...(release === '1.8' ? withholdRules(stack) : [])],
        isRight: isAtHead,
        firstResponseMsMax: WAIT_MS,
      })
      stack.defer(cluster.stop)

      const start = replay.received.length
      while (!replay.isOver) {
        replay.advance()
        await waitFor(
          `block ${replay.head.number}`,
          WAIT_MS,
          async () => (await isAtHead(cluster.url)) || undefined,
        )
        await compareHead(cluster.url, replay)
      }

      const calls = replay.received.slice(start)
      const blockProofs = calls.filter(
        ({ method, params }) => method === 'eth_getProof' && params[0] !== `0x${'00'.repeat(20)}`,
      )
      assert.deepEqual(blockProofs, [])
      assert.equal(
        calls.some(({ method }) => LATER_SOURCES.test(method)),
        source !== 'notification',
      )
      assert.equal((await statusOf(cluster.url)).masters[0]?.profile?.source, source)
      assert.deepEqual(
        [...replay.gaps].filter((method) => !OPTIONAL_CALLS.test(method) && !LATER_PROBES.test(method)),
        [],
      )
    },
  )

/** Returns the option that keeps a master from executing blocks under the nearest rules. */
function withholdRules(stack: AsyncDisposableStack): string[] {
  const file = join(stack.use(mkdtempDisposableSync(join(tmpdir(), 'drover-base-'))).path, 'no-rules.json')
  writeFileSync(file, JSON.stringify({ chainId: DEVNET_CHAIN_ID, noRules: 'the test withholds them' }))
  return ['--chain', file]
}

/** Compares the head, its receipts and the accounts that it has changed with the node's. A replica must serve all of them. */
async function compareHead(url: string, replay: BaseReplay): Promise<void> {
  const { hash } = replay.head
  const local = async (method: string, ...params: unknown[]): Promise<unknown> => {
    const { headers, body } = await postRaw(url, JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    assert.equal(headers['x-drover-forwarded'], undefined, `${method} ${params}`)
    return JSON.parse(body.toString()).result
  }

  assert.deepEqual(await local('eth_getBlockByHash', hash, true), replay.head)
  assert.deepEqual(
    await local('eth_getBlockReceipts', hash),
    replay.recorded({ method: 'eth_getBlockReceipts', params: [hash] })?.result,
  )

  const before = replay.stateAfter(replay.head.parentHash)
  for (const [address, { balance, storage }] of replay.stateAfter(hash)) {
    const old = before.get(address)
    if (old?.balance !== balance) assert.equal(await local('eth_getBalance', address, hash), balance)

    for (const [key, value] of storage)
      if ((old?.storage.get(key) ?? 0n) !== value)
        assert.equal(
          BigInt(String(await local('eth_getStorageAt', address, `0x${key.toString(16)}`, hash))),
          value,
        )
  }
}
