/**
 * The seam between a gateway and the geth that its cluster is attached to: a batch has geth's order, and no response
 * reveals a block that is not served yet. Pausing the feed host keeps a block between the two.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { keccak256 } from 'viem'
import type { Entry } from '#test/consistency/checker.ts'
import { type AttachedGeth, openAttachedGeth, runCycles } from '#test/consistency/cycles.ts'
import { injectViolations, TRANSACTION_INJECTIONS } from '#test/consistency/injected-violations.ts'
import { type ClientTransport, overHttp, overWebSocket } from '#test/consistency/transports.ts'
import type { JsonRpcResponse } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import type { Hex } from './devnet.ts'
import type { Wallet } from './wallet.ts'

const SENDERS = 40
const CYCLES = sized(200, 2_000)
const REPETITIONS = sized(5, 20)
const SEND = 'eth_sendRawTransaction'
const GWEI = 1_000_000_000n

type Call = readonly [method: string, ...params: unknown[]]
/** Sends a batch, and returns the result or the error message of each call. */
type Batch = (...calls: readonly Call[]) => Promise<unknown[]>

test('a gateway keeps the order of geth, and reveals no block early', {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async (t) => {
  await using ends = new AsyncDisposableStack()
  const rig = await openAttachedGeth(SENDERS + 20, ends)
  const { url } = rig.cluster.gateway
  const transports = {
    HTTP: overHttp([url], 0),
    WebSocket: overWebSocket([url.replace(/^http/, 'ws')], 0, { subscribing() {}, notified() {} }),
  }
  for (const [name, transport] of Object.entries(transports)) {
    ends.defer(() => transport.close())
    await t.test(`a batch over ${name} takes effect in order`, () => checkOrder(rig, batchOver(transport)))
  }
  await t.test('a resent transaction gets the error of geth, which waits for its block', () =>
    checkResend(rig, batchOver(transports.HTTP)),
  )
  await t.test(
    'transactions are sent while the feed is down, and a batch with `nonce too low` has the receipt',
    () => checkFeedDown(rig, batchOver(transports.WebSocket)),
  )
  await t.test(`${CYCLES} cycles of send, resend and receipt show no contradiction`, async (part) => {
    const history: Entry[] = []
    const record = (entry: Entry): void => void history.push(entry)
    const { counts, violations } = await runCycles(rig, {
      cycles: CYCLES,
      senders: SENDERS,
      urls: [url],
      record,
    })
    part.diagnostic(JSON.stringify(counts))
    assert.deepEqual(violations, [])
    assert.deepEqual(
      injectViolations(history, TRANSACTION_INJECTIONS).filter(({ isFound }) => !isFound),
      [],
    )
  })
})

async function checkOrder(rig: AttachedGeth, batch: Batch): Promise<void> {
  const take = () => rig.wallets.pop() as Wallet
  const assertAccepted = async (raws: readonly Hex[]): Promise<void> => {
    const results = await batch(...raws.map((raw): Call => [SEND, raw]))
    assert.deepEqual(
      results.filter((hash) => !/^0x[\da-f]{64}$/.test(String(hash))),
      [],
    )
  }
  const wallet = take()
  const to = wallet.address
  const repeat = (count: number, sign: () => Promise<Hex>) => Promise.all(Array.from({ length: count }, sign))
  for (const count of [4, 8]) {
    const sender = take()
    await assertAccepted(await repeat(count, () => sender.blobTransaction({ to })))
  }
  for (let i = 0; i < REPETITIONS; i++) {
    const { nonce } = wallet
    await assertAccepted([
      await wallet.sign({ to, maxFeePerGas: 100n * GWEI }),
      await wallet.sign({ to, nonce, tip: 2n * GWEI, maxFeePerGas: 200n * GWEI }),
    ])
    const raw = await wallet.sign({ to })
    const lookups: Call[] = [
      ['eth_getTransactionByHash', keccak256(raw)],
      ['eth_getTransactionCount', to, 'pending'],
    ]
    const [absent, before, hash, found, after] = await batch(...lookups, [SEND, raw], ...lookups)
    assert.deepEqual(
      [absent, Number(before), (found as { hash: string } | null)?.hash, Number(after)],
      [null, nonce + 1, hash, nonce + 2],
    )
  }
  await assertAccepted(await repeat(200, () => wallet.sign({ to })))

  const sender = take()
  const raw = await sender.sign({ to })
  const nonce: Call = ['eth_getTransactionCount', sender.address, 'latest']
  const [filter] = await batch(['eth_newBlockFilter'])
  const poll: Call = ['eth_getFilterChanges', filter]
  const response = batch(nonce, poll, ['eth_sendRawTransactionSync', raw], nonce, poll)
  await waitFor('the transaction to be executable', 60_000, async () =>
    (await rig.geth.rpc('eth_getTransactionCount', sender.address, 'pending')) === '0x1' ? true : undefined,
  )
  const { hash } = await rig.mine()
  const [before, none, receipt, after, blocks] = await response
  assert.deepEqual(
    [before, none, (receipt as { blockHash: string }).blockHash, after, blocks],
    ['0x0', [], hash, '0x1', [hash]],
  )
}

async function checkResend(rig: AttachedGeth, batch: Batch): Promise<void> {
  const wallet = rig.wallets.pop() as Wallet
  const raw = await wallet.sign({ to: wallet.address })
  const receipt: Call = ['eth_getTransactionReceipt', keccak256(raw)]
  const equal = await Promise.all([raw, raw, raw].map((same) => batch([SEND, same])))
  assert.deepEqual(equal.map(String).sort(), [keccak256(raw), 'already known', 'already known'])
  let rejection: Promise<unknown[]>
  rig.cluster.feed.signal('SIGSTOP')
  try {
    await rig.net.produce({ txs: [raw] })
    await waitFor("geth's pool to see the block", 60_000, () =>
      rig.geth.rpc(SEND, raw).then(
        () => undefined,
        (error) => /nonce too low/.test(String(error)) || undefined,
      ),
    )
    rejection = batch([SEND, raw], receipt)
    assert.equal(await Promise.race([rejection, sleep(300, 'held')]), 'held')
  } finally {
    rig.cluster.feed.signal('SIGCONT')
  }
  const [message, found] = await rejection
  assert.match(String(message), /^nonce too low/)
  assert.equal((found as { transactionHash: string }).transactionHash, keccak256(raw))
}

async function checkFeedDown(rig: AttachedGeth, batch: Batch): Promise<void> {
  const [wallet, other] = rig.wallets.splice(-2) as [Wallet, Wallet]
  const to = wallet.address
  const raw = await wallet.sign({ to })
  const rival = await wallet.sign({ to, nonce: 0, value: 1n })
  const alone = await other.sign({ to })
  const inBatch = await other.sign({ to })
  const [filter] = await batch(['eth_newBlockFilter'])
  const number: Call = ['eth_blockNumber']
  let response: Promise<unknown[]>
  await rig.cluster.feed.stop()
  try {
    await rig.net.produce({ txs: [raw] })
    await waitFor("geth's pool to see the block", 60_000, () =>
      rig.geth.rpc(SEND, rival).then(
        () => undefined,
        (error) => /nonce too low/.test(String(error)) || undefined,
      ),
    )
    assert.equal((await batch(number, [SEND, alone]))[1], keccak256(alone))
    // ethers joins the calls of unrelated callers, and asks for the block number with each transaction.
    const sends = [inBatch, raw, rival].flatMap((one): Call[] => [number, [SEND, one]])
    response = batch(['eth_getFilterChanges', filter], ...sends, [
      'eth_getTransactionReceipt',
      keccak256(raw),
    ])
    await waitFor('the transaction of the held batch to reach geth', 60_000, async () =>
      (await rig.geth.rpc('eth_getTransactionByHash', keccak256(inBatch))) === null ? undefined : true,
    )
  } finally {
    await rig.cluster.feed.start()
  }
  const [, before, hash, , resent, after, message, receipt] = await response
  assert.match(String(message), /^nonce too low/)
  assert.deepEqual(
    [hash, resent, before, (receipt as { blockNumber: string } | null)?.blockNumber],
    [keccak256(inBatch), message, after, after],
  )
}

function batchOver(transport: ClientTransport): Batch {
  return async (...calls) => {
    const body = calls.map(([method, ...params], id) => ({ jsonrpc: '2.0', id, method, params }))
    const responses = (await transport.send(JSON.stringify(body))) as JsonRpcResponse[]
    return responses.map(({ result, error }) => error?.message ?? result)
  }
}
