/** A master without rules, beside a real reth on its default flags, needs nothing but its notifications. */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Hex } from '#base/lib/bytes.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { contract, Wallet } from '#test/e2e/geth/wallet.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { RethChain } from './reth-chain.ts'

const WAIT_MS = 300_000
const PROVEN = 'drover_master_blocks_proven_total'
/** The calls of every other source, and of the fallback for code in an unknown form. */
const FALLBACKS = /^(reth_getBlockExecutionOutcome|eth_get(AccountInfo|Code)|debug_traceBlockByHash)$/
const NOBODY = `0x${'00'.repeat(20)}` as const
/** Init code that writes a slot and leaves no code, and init code that destroys its account. */
const WITHOUT_CODE = '0x600160005500'
const SELF_DESTRUCTING = '0x600160005533ff'

for (const localProving of ['off', 'on its local trie'])
  test(`a master without rules proves every block from its notification (local proving: ${localProving})`, {
    ...needs('geth', 'reth-binary'),
    timeout: scaled(900_000),
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    const chain = await RethChain.start(stack)
    const isLocal = localProving !== 'off'
    const follower = await chain.addFollower({ clusterEnv: isLocal ? {} : { DROVER_LOCAL_PROVING: 'off' } })
    const cluster = follower.cluster ?? assert.fail('the follower has a cluster')
    t.diagnostic(String(await result(follower.node.http, 'web3_clientVersion')))

    // The master subscribes when it first needs a block's changes.
    if (isLocal) await chain.untilProvingLocally([follower])
    await waitFor('the subscription', WAIT_MS, async () => {
      await follower.untilServed(await chain.produce())
      const { masters } = (await (await fetch(`${cluster.url}/status`)).json()) as GatewayStatus
      return masters[0]?.profile?.source === 'notification' || undefined
    })

    const counts = async () => ({
      proven: await follower.masterMetric(PROVEN),
      fallbacks: new Map([...(await follower.callsByMethod())].filter(([method]) => FALLBACKS.test(method))),
    })
    const before = await counts()

    const { sender } = chain
    const authority = new Wallet('authority')
    const delegate = async (to: Hex): Promise<Hex> => {
      const authorizationList = [await authority.authorize(to)]
      authority.nonce++
      return sender.sign({ type: 'eip7702', to: NOBODY, gas: 200_000n, authorizationList })
    }
    const first = await sender.deploy('Token')
    const second = await sender.deploy('Token')
    const steps: readonly { txs: readonly Hex[]; account?: Hex; code?: Hex }[] = [
      { txs: [first.raw], account: first.address, code: contract('Token').runtime },
      { txs: [second.raw], account: second.address, code: contract('Token').runtime },
      {
        txs: [await delegate(first.address)],
        account: authority.address,
        code: `0xef0100${first.address.slice(2)}`,
      },
      { txs: [await sender.call('Token', authority.address, 'mint', [sender.address, 1n])] },
      {
        txs: [await delegate(second.address)],
        account: authority.address,
        code: `0xef0100${second.address.slice(2)}`,
      },
      { txs: [await delegate(NOBODY)], account: authority.address, code: '0x' },
      {
        txs: [
          await sender.sign({ data: WITHOUT_CODE }),
          await sender.sign({ data: SELF_DESTRUCTING, value: 1n }),
        ],
      },
      { txs: [] },
    ]
    const hashes: Hex[] = []
    for (const { txs } of steps) {
      const block = await chain.produce(txs)
      await follower.untilServed(block)
      hashes.push(block.hash)
    }

    assert.deepEqual(await counts(), { ...before, proven: before.proven + steps.length })
    assert.doesNotMatch(cluster.process.log, /cannot decode a chain notification/)
    for (const [i, { account, code }] of steps.entries())
      if (account) assert.equal(await result(cluster.url, 'eth_getCode', [account, hashes[i]]), code)
  })
